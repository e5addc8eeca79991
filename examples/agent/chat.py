"""chat.py CONVERSATION QUESTION: asks the agent, shows its progress, and asks for approvals. Ctrl-C stops the turn."""

import os
import sys

import writ
from agent import NODES, Ask, Conversation, Decide, Stop, ask, conversations, decide, stop


def follow(client: writ.Client, id: str, round: int) -> None:
    """Shows the conversation from the given round until its turn has ended."""
    for changes in client.watch(conversations.name, id, existing=True):
        for entity in changes.entities:
            s = writ.decode(Conversation, entity.state)
            if s.round < round or not s.text and s.status == "working":
                continue
            print(f"{s.status}: {s.text}", flush=True)
            if s.status == "approval":
                client.call(decide, id, Decide(s.round, approved=input("Send this mail? [y/n] ") == "y"))
                round = s.round + 1
            elif s.status != "working":
                return


def main(id: str, question: str) -> None:
    with writ.Client(NODES, token=os.environ.get("WRIT_TOKEN")) as client:
        begun = client.call(ask, id, Ask(question))
        try:
            follow(client, id, begun.round)
        except KeyboardInterrupt:
            client.call(stop, id, Stop())


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    try:
        main(sys.argv[1], sys.argv[2])
    except writ.RejectedError as error:
        sys.exit(str(error))
