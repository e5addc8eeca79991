"""Asks a language model with OpenAI's library."""

import os
from datetime import timedelta

import httpx2
import openai
import writ
from shop import Text, orders

# [START recipe]
sink = orders.sink("model", Text, Text, {"worker": {"unknown": "park"}})

client = openai.OpenAI(
    max_retries=0,
    timeout=httpx2.Timeout(25, connect=5),
    http_client=httpx2.Client(follow_redirects=False),
)


@sink.function
def complete(call: writ.SinkCall, prompt: Text) -> Text:
    try:
        return Text(client.responses.create(model=os.environ["MODEL"], input=prompt.text).output_text)
    except openai.BadRequestError:
        raise writ.Reject("BAD_PROMPT")
    except openai.RateLimitError:
        raise writ.NotYet(timedelta(seconds=2), "RATE_LIMIT")
    except openai.APIConnectionError as error:  # a lost reply raises it too
        if isinstance(error.__cause__, (httpx2.ConnectError, httpx2.ConnectTimeout)):
            raise writ.NoConnection("OpenAI")
        raise
    # [END recipe]
