// Sends a command over HTTP until its outcome is known. It needs only fetch: Node 18, or a browser.

// Limits the retries of all calls after status 429, so that they cannot keep an overloaded cluster down.
const budget = {
  tokens: 100,
  refilled: performance.now(),
  take() {
    const now = performance.now();
    this.tokens = Math.min(100, this.tokens + 10 * (now - this.refilled) / 1000);
    this.refilled = now;
    if (this.tokens < 1) return false;
    this.tokens--;
    return true;
  },
};

let calls = 0; // each call begins at the next node, to spread the load

/**
 * Resolves to the node's answer, whose `executed` is "yes", "no" or "unknown".
 *
 * Store key and issuedAt (RFC 3339) with your order before the first call. After "unknown",
 * or a crash of your own, call again with both unchanged. "no" speaks of this call alone,
 * unless the answer is `rejected`. Send numbers above 2^53 as strings.
 */
export async function submit(nodes, kind, id, command, payload, {key, issuedAt, token, seconds = 60}) {
  if (!nodes.length || !/^[ -~]+$/.test(key ?? "") || !issuedAt) throw new TypeError("give nodes, a key in ASCII and issuedAt");
  if (/^\.{0,2}$/.test(id ?? "")) throw new TypeError(`fetch cannot send the id "${id}"`);
  const path = `/v1/${[kind, id, command].map(encodeURIComponent).join("/")}?issued_at=${encodeURIComponent(issuedAt)}`;
  const headers = new Headers({"Idempotency-Key": key, "Content-Type": "application/json"});
  if (token) headers.set("Authorization", `Bearer ${token}`);
  const request = {method: "POST", headers, body: JSON.stringify(payload)};
  const deadline = performance.now() + 1000 * seconds;
  let doubt = false, overloaded = false, pause = 100;
  for (let n = calls++; ; n++) {
    const {status, after, answer} = await attempt(new URL(nodes[n % nodes.length].replace(/\/$/, "") + path), request);
    if (answer.executed === "yes" || answer.rejected) {
      budget.tokens += overloaded ? 1.2 : 0.2; // an answered retry gets its token back
      return answer;
    }
    // A later "no" says nothing about an attempt whose answer was lost.
    doubt ||= answer.executed === "unknown";
    overloaded ||= status === 429;
    let wait = 1000 * after;
    do {
      wait += Math.random() * pause;
      if (![null, 409, 429, 503, 504].includes(status) || performance.now() + wait > deadline) {
        return {...answer, executed: doubt ? "unknown" : "no"};
      }
      await new Promise(resolve => setTimeout(resolve, wait));
      wait = 0;
      pause = Math.min(2 * pause, 2000);
    } while (overloaded && !budget.take());
  }
}

// The status is null unless a node has answered.
async function attempt(url, request) {
  try {
    const response = await fetch(url, {...request, signal: AbortSignal.timeout(5000)});
    const answer = await response.json();
    if (!answer?.executed) throw new Error(`status ${response.status}, not from a node`);
    return {status: response.status, after: Number(response.headers.get("Retry-After")) || 0, answer};
  } catch (error) {
    return {status: null, after: 0, answer: {executed: "unknown", detail: String(error.cause ?? error)}};
  }
}
