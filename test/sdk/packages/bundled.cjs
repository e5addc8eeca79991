// A worker for a bundler. It exits as soon as it connects, by when it has loaded its modules of Node.js.
const { App, Empty } = require("writ");

const app = new App("a.v1");
app.kind("box", Empty);
const node = require("node:net").createServer(() => process.exit());
node.listen(0, "127.0.0.1", () => app.start({ nodes: [`http://127.0.0.1:${node.address().port}`] }));
