/** Sends mail through Amazon SES with the AWS SDK, on Node.js. */
import { MessageRejected, SESv2, TooManyRequestsException } from "@aws-sdk/client-sesv2";
import { NoConnection, NotYet, Reject } from "writ";
import { Mail, Receipt, orders } from "./shop.js";

// [START recipe]
export const sink = orders.sink("mail", Mail, Receipt, { worker: { unknown: "park" } });

const ses = new SESv2({ maxAttempts: 1 });

sink.function(async (call, mail) => {
  try {
    const sent = await ses.sendEmail({
      FromEmailAddress: "shop@example.com",
      Destination: { ToAddresses: [mail.to] },
      Content: { Simple: { Subject: { Data: "Your order" }, Body: { Text: { Data: mail.text } } } },
    }, { abortSignal: call.signal });
    return { id: sent.MessageId };
  } catch (error) {
    if (error instanceof MessageRejected) throw new Reject("MAIL_REJECTED");
    if (error instanceof TooManyRequestsException) throw new NotYet(2000, "RATE_LIMIT");
    const { code = "" } = error as { code?: string };
    throw ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN"].includes(code) ? new NoConnection("Amazon SES") : error;
  }
});
// [END recipe]
