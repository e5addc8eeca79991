/** Prints a file of commands for "writ submit --file". */
// [START write]
const now = new Date();
for (const [employee, cents] of Object.entries({ anna: 300, ben: 250 })) {
  const command = { "@type": "writ.account.v1.Deposit", amount_minor: cents, currency: "EUR" };
  console.log(JSON.stringify({ kind: "account", id: employee, key: "wage-2026-05", issued_at: now, command }));
}
// [END write]
