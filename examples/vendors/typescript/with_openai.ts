/** Asks a language model with OpenAI's library. */
import { env } from "node:process";
import OpenAI from "openai";
import { NoConnection, NotYet, Reject, sendHttp } from "writ";
import { Text, orders } from "./shop.js";

// [START recipe]
export const sink = orders.sink("model", Text, Text, { worker: { unknown: "park" } });

const openai = new OpenAI({ maxRetries: 0, fetch: sendHttp });

sink.function(async ({ signal }, prompt) => {
  try {
    const response = await openai.responses.create({ model: String(env.MODEL), input: prompt.text }, { signal });
    return { text: response.output_text };
  } catch (error) {
    if (error instanceof OpenAI.BadRequestError) throw new Reject("BAD_PROMPT");
    if (error instanceof OpenAI.RateLimitError) throw new NotYet(2000, "RATE_LIMIT");
    throw error instanceof OpenAI.APIConnectionError && error.cause instanceof NoConnection ? error.cause : error;
  }
});
// [END recipe]
