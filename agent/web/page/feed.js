// Polls the agent, and tracks whether the data is current.

const timeoutMs = 10000;
const retryMs = 5000;

// RequestError is a request that has failed. Its message is meant for the user.
class RequestError extends Error {}

// get returns the agent's JSON at path.
export async function get(path) {
  const signal = AbortSignal.timeout(timeoutMs);
  const fail = (reason) => {
    throw new RequestError(signal.aborted ? "the agent does not answer in time" : reason);
  };
  const response = await fetch(path, { signal }).catch(() => fail("the agent is unreachable"));
  if (response.status === 401) location.replace("/login");
  if (response.ok) return response.json().catch(() => fail("the agent's answer is incomplete"));
  const refusal = await response.json().catch(() => ({}));
  return fail([refusal.error ?? `the agent answered with status ${response.status}`, refusal.hint].filter(Boolean).join(": "));
}

// explain words an error for the user. Anything but a failed request is a bug, and is also reported as
// uncaught, so that the console and the tests see it.
function explain(error) {
  if (error instanceof RequestError) return error.message;
  reportError(error);
  return "this page cannot show the agent's answer (see the browser's console)";
}

// Feed calls update every periodMs while the page is visible, and then calls changed.
export class Feed {
  updated = null; // the time of the last success
  #error = "";
  #timer = 0;
  #running = null; // identifies the update in flight

  constructor(periodMs, update, changed) {
    Object.assign(this, { periodMs, update, changed });
    document.addEventListener("visibilitychange", () => this.refresh());
  }

  async refresh() {
    if (this.#running || document.hidden) return;
    clearTimeout(this.#timer);
    const run = this.#running = Symbol();
    const error = await this.update().then(() => "", explain);
    if (run !== this.#running) return;
    this.#running = null;
    this.#error = error;
    if (!error) this.updated = new Date();
    this.#timer = setTimeout(() => this.refresh(), this.#error ? Math.min(this.periodMs, retryMs) : this.periodMs);
    this.changed();
  }

  // restart forgets all earlier updates, including one in flight, and starts a new one.
  restart() {
    this.updated = this.#running = null;
    this.#error = "";
    this.refresh();
  }

  // trouble says why the data is not current, and is "" if it is.
  get trouble() {
    const overdue = this.updated && Date.now() - this.updated > this.periodMs + timeoutMs / 2;
    return this.#error || (overdue ? "waiting for the agent" : "");
  }
}
