// Runs a recipe's function for the call in each line of the input, and prints what a node would get.
import { argv, stdin } from "node:process";
import { createInterface } from "node:readline";

const { sink } = await import(`./with_${argv[2]}.js`);
const [run] = sink.definition.functions.values();
for await (const line of createInterface({ input: stdin })) {
  const result = await run({ ...JSON.parse(line), message: {} }, true);
  console.log(JSON.stringify({ ...result, reply: undefined }));
}
