// The account of "writ bench" for Node.js, with only the command that the benchmark sends.
import { App, Reject, int, str } from "../../../sdk/typescript/dist/index.js";

const app = new App("writ.account.v1", { emitsTo: ["statement"] });
const Balance = app.message("Balance", { amount_minor: int(1), currency: str(2) });
const Deposit = app.message("Deposit", { amount_minor: int(1), currency: str(2), reference: str(3) });
const Posted = app.message("Posted", { amount_minor: int(1), currency: str(2), day: str(3), reference: str(4) });

app.kind("account", Balance).command(Deposit, Balance, (c, balance, cmd) => {
  if (cmd.amount_minor <= 0 || (balance.currency && balance.currency !== cmd.currency)) throw new Reject("REFUSED");
  balance.amount_minor += cmd.amount_minor;
  balance.currency = cmd.currency;
  c.emit("statement", "all", Posted, { ...cmd, day: c.time.toISOString().slice(0, 10) });
  return balance;
});

await app.run();
