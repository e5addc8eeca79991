"""Signs requests by Standard Webhooks."""

import base64
import hmac
import time


def sign_webhook(secret: str, id: str, body: bytes) -> dict[str, str]:
    """Returns the three headers that sign a request by Standard Webhooks.

    The secret is base64, with or without `whsec_` in front. Pass the call's key as the id, so that the receiver can
    recognize a repetition, and send exactly these bytes as the body. Sign each attempt anew, because the headers
    include the time.
    """
    try:
        key = base64.b64decode(secret.strip().removeprefix("whsec_").rstrip("="), validate=True, padded=False)
    except ValueError:
        key = b""
    if len(key) < 16:
        raise ValueError('a signing secret is at least 16 bytes in base64: make one with "openssl rand -base64 32"')
    id = id.replace(".", "%2E")  # periods separate the signed parts
    now = str(int(time.time()))
    signature = base64.b64encode(hmac.digest(key, f"{id}.{now}.".encode() + body, "sha256")).decode()
    return {"webhook-id": id, "webhook-timestamp": now, "webhook-signature": f"v1,{signature}"}
