// The app of docs.py, with the library in the directory that its argument names.
const { App, json, str } = await import(`${process.argv[2]}/index.js`);

const app = new App("app"), Doc = app.message("Doc", { data: json(1) });
app.kind("doc", Doc).command(app.message("Sign", { by: str(1) }), Doc, (_, doc, { by }) => {
  doc.data.signed.push(by);
  return doc;
});
await app.run();
