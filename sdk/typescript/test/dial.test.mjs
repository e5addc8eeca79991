// Checks how a client copes with dead addresses, lost connections and slow lookups.
import { equal } from "assert";
import dns from "dns";
import { once } from "events";
import { createServer } from "http";
import { syncBuiltinESMExports } from "module";
import { Client } from "writ";
import { dial } from "../dist/dial.js";

async function check() {
  const used = new Set();
  let forgotten = new Set(), lost = 0;
  const node = createServer(({ socket }, response) => {
    used.add(socket);
    if (!forgotten.has(socket)) return response.end('{"executed":"yes"}');
    lost++;
    socket.destroy();
  }).listen(0, "127.0.0.1");
  await once(node, "listening");
  const { port } = node.address();

  const client = new Client({ nodes: [`http://127.0.0.1:${port}`] }), submit = () => client.submit("account", "a", "Deposit", {});
  await Promise.all([submit(), submit(), submit()]);
  await new Promise((resolve) => setImmediate(resolve)); // the connections return to the pool
  forgotten = new Set(used);
  await submit();
  equal(lost, 1, "a retry has taken an idle connection");

  const reached = async () => {
    const socket = await dial("writ.example", port), { remoteAddress } = socket;
    socket.destroy();
    return remoteAddress;
  };
  const { lookup } = dns, answer = (answers) => (dns.lookup = (host, ...rest) => (host === "writ.example" ? answers(rest.pop()) : lookup(host, ...rest)));
  answer((done) => done(null, ["127.0.0.2", "127.0.0.1"].map((address) => ({ address, family: 4 }))));
  syncBuiltinESMExports();
  equal(await reached(), "127.0.0.1");
  answer(() => undefined); // the name servers are down
  equal(await reached(), "127.0.0.1");

  node.close();
  node.closeAllConnections();
}

check();
