// An app whose argument says whether a field and a member are renamed, and whether it declares their former names.
const [library, version] = process.argv.slice(2), { App, choice, int } = await import(`${library}/index.js`);

const app = new App("app"), isRenamed = version !== "first", declares = version === "declared";
const Tier = isRenamed ? app.enum("Tier", { FREE: 0, GOLD: 1 }, declares ? { formerNames: { GOLD: ["PREMIUM"] } } : {}) : app.enum("Tier", { FREE: 0, PREMIUM: 1 });
const Account = app.message("Account", { [isRenamed ? "credit" : "bonus"]: (declares ? int(1).formerNames("bonus") : int(1)).required(), tier: choice(2, Tier) });
app.kind("wallet", Account).command(Account, Account, (_, s, cmd) => Object.assign(s, cmd));
await app.run();
