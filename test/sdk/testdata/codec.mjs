// Prints a manifest. Then it re-encodes each line of hex with the full type, and with one that knows no field.
import { readFileSync } from "fs";
import { App, Empty, bigint, bool, bytes, choice, float, int, marshal, nested, str, time, unmarshal } from "writ";

const app = new App("codec.v1");
const integers = "int32 sint32 sfixed32 uint32 fixed32 int64 sint64 sfixed64 uint64 fixed64".split(" ");
const All = app.message("All", {
  ...Object.fromEntries(integers.map((name, i) => [`a_${name}`, (name.endsWith("64") ? bigint : int)(i + 1, name)])),
  single: float(11, "float"),
  flag: bool(12),
  text: str(13),
  blob: bytes(14),
  color: choice(15, app.enum("Color", { NONE: 0, RED: 1 })),
  maybe: bigint(16).optional(),
  at: time(17),
  child: nested(18, () => All),
  doubles: float(19).repeated(),
  numbers: bigint(20, "sint64").repeated(),
  texts: str(21).repeated(),
  by_name: nested(536870911, () => All).byString(),
});
app.kind("all", All).event(All, () => {});
console.log(app.manifest());
for (const line of readFileSync(0, "utf8").split("\n").slice(0, -1)) {
  for (const type of [All, Empty]) {
    try {
      console.log(Buffer.from(marshal(type, unmarshal(type, Buffer.from(line, "hex")))).toString("hex"));
    } catch (error) {
      if (!(error instanceof RangeError || error.code === "ERR_ENCODING_INVALID_ENCODED_DATA")) throw error;
      console.log("refused");
    }
  }
}
