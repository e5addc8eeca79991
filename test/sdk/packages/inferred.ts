// A JSON field has the type of its schema's output. This file only has to compile.
import { App, type Infer, type JsonValue, json } from "writ";
import { z } from "zod";

const Sample = new App("sample.v1").message("Sample", {
  plain: json(1),
  object: json(2, z.object({ n: z.number() })),
  defaulted: json(3, z.array(z.string()).default([])),
  required: json(4, z.string().nullable()).required(),
});

type Wanted = { plain: JsonValue | undefined; object: { n: number } | undefined; defaulted: string[]; required: string | null };

export const narrow = (value: Infer<typeof Sample>): Wanted => value;
export const wide = (value: Wanted): Infer<typeof Sample> => value;
