/** An app: the kinds that are deployed together, their manifest, and the running of their tasks. */
import { Changes } from "./changes.js";
import { marshal, unmarshal } from "./codec.js";
import { Context, Refusal, Turn } from "./context.js";
import { Definition, Kind, KindOptions } from "./kind.js";
import { EMPTY, Result, Task, compare, succeeded } from "./protocol.js";
import { Enum, Fields, Message, protoFiles } from "./schema.js";
import { WorkerOptions, runWorker } from "./worker.js";

// A task's remaining steps are left to the node once its states add up to this.
const MAX_TASK_BYTES = 1 << 20;

/** A message without fields, for a reply that says nothing. */
export const Empty = new Message<Record<never, never>>("google.protobuf.Empty", {});

/** A set of kinds. Its name is the protobuf package of their messages, such as "bank.v1". */
export class App {
  /** Only the library uses this. */
  readonly definitions = new Map<string, Definition>();
  private readonly messages: Message<object>[] = [];

  /** emitsTo names the destinations of events other than the app's own kinds and declared sinks. */
  constructor(readonly name: string, private readonly options: { emitsTo?: readonly string[] } = {}) {}

  /** Declares a message. A name with dots is a full name, for a message of another package. */
  message<T extends object>(name: string, fields: Fields<T>): Message<T> {
    const message = new Message<T>(this.qualify(name), fields);
    this.messages.push(message);
    return message;
  }

  enum<N extends string>(name: string, members: Record<N, number>): Enum<N> {
    return new Enum(this.qualify(name), members);
  }

  kind<S extends object>(name: string, state: Message<S>, options: KindOptions = {}): Kind<S> {
    if (this.definitions.has(name)) throw new TypeError(`the app already has a kind ${name}`);
    const definition = new Definition(name, state, options);
    this.definitions.set(name, definition);
    return new Kind(name, state, definition);
  }

  /** Returns the line of JSON that "writ deploy" stores. Its hash identifies this version of the app. */
  manifest(): string {
    const kinds = [...this.definitions.values()];
    const protos = protoFiles([...this.messages, ...kinds.flatMap((kind) => [...kind.messages])]);
    return JSON.stringify({ app: this.name, protos, emits_to: this.options.emitsTo, kinds: kinds.map((kind) => kind.manifest()) });
  }

  /** Runs the handlers for a cluster until SIGTERM or Ctrl-C. It needs Node.js. */
  run(options: WorkerOptions = {}): Promise<void> {
    return runWorker(this.name, this.manifest(), (task) => this.runTask(task), options);
  }

  /** Only the library uses this. */
  runTask(task: Task): Result[] {
    const results: Result[] = [];
    const changes = new Changes();
    let { state = EMPTY, exists = false } = task;
    let size = 0;
    for (const step of task.steps) {
      const turn = new Turn(task, step, exists, changes);
      const ran = this.runStep(turn, state);
      const result = turn.need ? { need: turn.need } : ran;
      results.push(result);
      if (succeeded(result) && step.handler !== "query") {
        [state, exists] = [result.state ?? state, true];
        for (const change of turn.changes) changes.add(change);
      }
      size += (result.state?.length ?? 0) + (result.reply?.length ?? 0);
      if (size > MAX_TASK_BYTES || result.delete || result.need || result.error) break;
    }
    return results;
  }

  private runStep(turn: Turn, stored: Uint8Array): Result {
    const { task, step: { handler: role, message, source }, result } = turn;
    try {
      const kind = this.definitions.get(task.kind);
      const handler = kind?.handlers.get(role === "answer" ? `answer ${source?.kind} ${message.type}` : `${role} ${message.type}`);
      if (!kind || !handler) throw new Error(`the kind ${task.kind} has no handler for the ${role} ${message.type}`);
      const state = unmarshal(kind.state, stored);
      const reply = handler(new Context(turn), state, message.data ?? EMPTY) ?? undefined;
      if (turn.changes.length > 0) result.entries = turn.changes;
      if (role === "query") {
        const changed = Object.keys(result).filter((name) => name !== "logs");
        if (changed.length > 0) throw new Error(`a query must change nothing, but this one has ${changed.join(", ")}`);
        return { reply };
      }
      const next = marshal(kind.state, state);
      return { ...result, reply, state: compare(next, stored) === 0 ? undefined : next };
    } catch (error) {
      if (error instanceof Refusal) return error.result;
      return { error: ((error instanceof Error && error.stack) || `the handler threw ${String(error)}`).slice(0, 8000) };
    }
  }

  private qualify(name: string): string {
    return name.includes(".") ? name : `${this.name}.${name}`;
  }
}
