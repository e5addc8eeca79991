/** Checks a command or query before its handler runs. */
import { decodeFor, invalidField, needsValidation, received } from "./codec.js";
import { type Context, Invalid } from "./context.js";
import { type Corrections, corrected, correctionsOf } from "./corrections.js";
import { handedOver } from "./jsonfield.js";
import { JsonError, type Path } from "./jsontext.js";
import type { Message } from "./schema.js";
import { type Run, runSchema } from "./schemainput.js";
import { type StandardSchema, type Verdict, validatorOf } from "./standardschema.js";
import { orUndefined } from "./values.js";

const NOT_APPLIED = "gets a result from its schema that cannot be applied: the schema must return the declared fields and types, "
  + "and accept its own result unchanged, so move other conversions into the handler";

/** Decodes the commands or queries of one type, and runs their schema. */
export class Validator<M extends object> {
  private readonly validate: ((value: unknown) => Verdict) | undefined;
  private checked: boolean | undefined; // it is computed late, because a nested message may not be declared yet
  private warned = false;

  constructor(private readonly type: Message<M>, schema: StandardSchema | undefined) {
    this.validate = schema === undefined ? undefined : validatorOf(schema, type.name);
  }

  /** Decodes a handler's message, and throws Invalid for a missing or bad value. It neither refuses nor changes a timer's command or an undo. */
  readonly input = (data: Uint8Array, c: Context): M => {
    if (c.due || c.turn.step.undo) return received(this.type, data);
    const invalid = (this.checked ??= needsValidation(this.type)) && invalidField(this.type, data);
    if (invalid) throw new Invalid(...invalid);
    const { message, unapplied } = this.approved(this.decode(data));
    if (unapplied) throw new Invalid(unapplied.join(".") || this.type.name, NOT_APPLIED);
    return handedOver(message);
  };

  /** Decodes a running command with the results that apply. A deploy may have changed the schema, which can no longer refuse it. */
  accepted(data: Uint8Array): M {
    const sent = received(this.type, data), approved = orUndefined(() => this.approved(sent));
    if ((!approved || approved.unapplied) && !this.warned) {
      this.warned = true;
      console.warn(`writ: the schema of ${this.type.name} now refuses a running command, whose handlers get the refused values as they were sent`);
    }
    return handedOver(approved?.message ?? sent);
  }

  private decode(data: Uint8Array): M {
    try {
      return decodeFor("input", this.type, data);
    } catch (error) {
      throw error instanceof JsonError ? new Invalid(error.field, error.problem) : error;
    }
  }

  /** Returns a message with the schema's results that apply, and the place of one that does not. */
  private approved(message: M): { message: M; unapplied?: Path | undefined } {
    if (!this.validate) return { message };
    const { changes, misfits } = this.corrections(message, runSchema(this.validate, this.type, message));
    const stable = changes.length > 0 ? this.stable(message, changes) : [], applied = new Set(stable);
    return { message: corrected(message, stable), unapplied: misfits[0] ?? changes.find((change) => !applied.has(change))?.path };
  }

  private corrections(message: M, run: Run): Corrections {
    const rotate = (list: string) => this.rerun(message, list);
    return orUndefined(() => correctionsOf(this.type, message, run, rotate)) ?? { changes: [], misfits: [[]] }; // a result's getter can throw
  }

  private rerun(message: M, rotatedList?: string): Run | undefined {
    return orUndefined(() => this.validate && runSchema(this.validate, this.type, message, rotatedList));
  }

  /** Returns the changes that another validation leaves alone. A client may have parsed the value, so the others would apply twice. */
  private stable(message: M, changes: Corrections["changes"]): Corrections["changes"] {
    const once = corrected(message, changes), run = this.rerun(once);
    if (!run) { // find the fields that refuse their own output
      const fields = [...new Set(changes.map(({ field }) => field))];
      return fields.length < 2 ? [] : fields.flatMap((own) => this.stable(message, changes.filter(({ field }) => field === own)));
    }
    const again = this.corrections(once, run), paths = [...again.misfits, ...again.changes.map(({ path }) => path)];
    const prefixes = (path: readonly unknown[]) => path.map((_, i) => JSON.stringify(path.slice(0, i + 1)));
    if (paths.some((path) => path.length === 0)) return [];
    const changed = new Set(paths.map((path) => JSON.stringify(path))), around = new Set(paths.flatMap(prefixes));
    return changes.filter(({ path }) => !around.has(JSON.stringify(path)) && !prefixes(path).some((prefix) => changed.has(prefix)));
  }
}
