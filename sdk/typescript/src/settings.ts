/** Checks the settings that a sink declares. */

// A test in test/sdk compares these names with those that a node takes.
export const GENERAL = "subscribe tenants rate concurrency discard plain_decimals provisional";
export const CONNECTORS = new Map([
  ["http", "url bearer headers timeout oauth ca client_cert client_key insecure key_header key_quoted key_window replayed_header unknown declined"],
  ["kafka", "brokers tls sasl user password oauth sasl_extensions ca client_cert client_key insecure topic timeout compression"],
  ["mail", "server from to tls user password oauth unknown repeats repeat_after timeout ca client_cert client_key insecure"],
  ["nats", "servers subject tls user password token credentials timeout ca client_cert client_key insecure"],
  ["postgres", "url statement processed_table timeout insecure"],
  ["redis", "server stream max_length database tls user password timeout ca client_cert client_key insecure"],
  ["s3", "url region access_key secret_key session_token object timeout ca client_cert client_key insecure"],
  ["webhook", "url bearer headers timeout oauth ca client_cert client_key insecure secret cloudevents retry_for"],
  ["worker", "key_window unknown timeout receivers give_up_after"],
]);

/** Throws for a misspelled name. An unknown object passes, because nodes can have further connectors. */
export function checkSinkSettings(sink: string, settings: object): void {
  const names = [...GENERAL.split(" "), ...CONNECTORS.keys()];
  for (const [name, value] of given(settings)) {
    const known = CONNECTORS.get(name)?.split(" "), isObject = typeof value === "object" && value !== null && !Array.isArray(value);
    if (known && isObject) {
      const inner = given(value).find(([one]) => !known.includes(one))?.[0];
      if (inner !== undefined) throw new TypeError(`the sink ${sink} has no setting ${name}.${inner}: ${advice(inner, known)}`);
    } else if (!names.includes(name) && (!isObject || closest(name, names))) {
      const owner = [...CONNECTORS].findLast(([, list]) => list.split(" ").includes(name))?.[0];
      throw new TypeError(`the sink ${sink} has no setting ${name}: ${owner ? `it belongs to a connector, as in { ${owner}: { ${name}: … } }` : advice(name, names)}`);
    }
  }
}

const given = (settings: object): [string, unknown][] => Object.entries(settings).filter(([, value]) => value !== undefined);

function advice(name: string, known: string[]): string {
  const meant = closest(name, known);
  return meant ? `write ${meant}` : `use one of ${known.join(", ")}`;
}

/** Returns the name that differs only in its case, its underscores, or one letter's presence or place. */
function closest(name: string, known: string[]): string | undefined {
  const variants = (text: string) => {
    const plain = text.toLowerCase().replaceAll("_", "");
    return [plain, ...(plain.length > 3 ? Array.from(plain, (_, at) => plain.slice(0, at) + plain.slice(at + 1)) : [])];
  };
  const own = new Set(variants(name));
  return known.find((one) => variants(one).some((variant) => own.has(variant)));
}
