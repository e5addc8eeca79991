// With exactOptionalPropertyTypes, options and fields must still accept undefined.
import { App, Client, int } from "./writ/index.js";

declare const text: string | undefined, flag: boolean | undefined, parsed: { n?: number | undefined };

const app = new App("exact.v1", { emitsTo: undefined }), Count = app.message("Count", { n: int(1) });
const add = app.kind("counter", Count).command(Count, Count, () => parsed, { private: flag });

await new Client({ nodes: [], token: text }).call(add, "a", parsed, { key: text });
await app.run({ token: text, tls: { ca: text } });
