// Polls the agent, and tracks whether the data is current.

const timeoutMs = 10000;
const retryMs = 5000;

// get returns the agent's JSON at path. The message of its error is meant for the user.
export async function get(path) {
  let response;
  try {
    response = await fetch(path, { signal: AbortSignal.timeout(timeoutMs) });
  } catch (error) {
    throw new Error(error.name === "TimeoutError" ? "the agent does not answer in time" : "the agent is unreachable");
  }
  if (response.status === 401) location.replace("/login");
  if (response.ok) return response.json();
  const refusal = await response.json().catch(() => ({}));
  throw new Error([refusal.error ?? `the agent answered with status ${response.status}`, refusal.hint].filter(Boolean).join(": "));
}

// Feed calls update every periodMs while the page is visible, and then calls changed.
export class Feed {
  updated = null; // the time of the last success
  #error = "";
  #timer = 0;
  #running = false;

  constructor(periodMs, update, changed) {
    Object.assign(this, { periodMs, update, changed });
    document.addEventListener("visibilitychange", () => this.refresh());
  }

  async refresh() {
    if (this.#running || document.hidden) return;
    clearTimeout(this.#timer);
    this.#running = true;
    try {
      await this.update();
      this.updated = new Date();
      this.#error = "";
    } catch (error) {
      this.#error = error.message;
    }
    this.#running = false;
    this.#timer = setTimeout(() => this.refresh(), this.#error ? Math.min(this.periodMs, retryMs) : this.periodMs);
    this.changed();
  }

  // trouble says why the data is not current, and is "" if it is.
  get trouble() {
    const overdue = this.updated && Date.now() - this.updated > this.periodMs + timeoutMs / 2;
    return this.#error || (overdue ? "waiting for the agent" : "");
  }
}
