// Requests to the controller, and the events that it sends.

import { saveFile } from "./elements.js";

const MAX_SILENCE_SECONDS = 25;
const FIRST_PAUSE_SECONDS = 0.25;
const LAST_PAUSE_SECONDS = 2;
const MAX_CLOCK_DIFFERENCE_SECONDS = 2;

/** An answer other than success; the message is the server's own. */
export class RequestError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

export class Connection {
  constructor(token) {
    // A header cannot hold the quotation mark or the ellipsis that a chat program adds to an address.
    this.token = token?.replace(/[^ -~]/g, "");
    /** Id of the last event, from which the next request goes on. */
    this.lastId = undefined;
    /** Seconds by which the server's clock is ahead of this machine's; 0 if they are nearly the same. */
    this.clockAhead = 0;
  }

  async request(path, options = {}) {
    const headers = { ...options.headers, ...(this.token ? { "X-Metisfl-Token": this.token } : {}) };
    const response = await fetch(path, { cache: "no-store", credentials: "omit", ...options, headers }).catch(() => {
      throw new Error("the controller does not answer");
    });
    if (response.ok) return response;
    const { detail } = await response.json().catch(() => ({}));
    throw new RequestError(response.status, typeof detail === "string" ? detail : `HTTP status ${response.status}`);
  }

  /**
   * Pass each event to `receive`. Connects again when the connection ends, and calls `onBreak` with the reason if that
   * fails. Only returns by raising RequestError, if the token is refused.
   *
   * A browser opens only six connections to a server. So one tab reads the events, and passes them on to the others.
   */
  async follow(receive, onBreak) {
    const name = `${location.pathname} ${this.token}`, tabs = new BroadcastChannel(name);
    const take = ({ changes, problem }) => (changes ? receive(changes) : onBreak(problem));
    const share = (news) => {
      tabs.postMessage({ ...news, clockAhead: this.clockAhead });
      take(news);
    };
    tabs.addEventListener("message", ({ data }) => {
      this.clockAhead = data.clockAhead;
      take(data);
    });
    // Browsers have no locks for a page that another machine serves without HTTPS.
    if (!navigator.locks) return this.keepReading(take, new AbortController().signal);
    // A new tab takes over, because it needs the events from the beginning. Then it waits for its turn like the others.
    for (let steal = true; ; steal = false) {
      const turn = new AbortController();
      try {
        await navigator.locks.request(name, { steal }, () => this.keepReading(share, turn.signal));
      } catch (error) {
        if (error.name !== "AbortError") throw error;
        turn.abort();
      }
    }
  }

  /** Call `tell` with {changes} for each event, and with {problem} for each request that fails, until `signal` aborts. */
  async keepReading(tell, signal) {
    for (let pause = FIRST_PAUSE_SECONDS; !signal.aborted; pause = Math.min(2 * pause, LAST_PAUSE_SECONDS)) {
      try {
        await this.readEvents(signal, (changes) => {
          pause = FIRST_PAUSE_SECONDS;
          tell({ changes });
        });
      } catch (error) {
        if (error.status === 401) throw error;
        if (!signal.aborted) tell({ problem: error.name === "AbortError" ? "the controller is silent" : error.message });
      }
      await new Promise((resolve) => setTimeout(resolve, 1000 * pause));
    }
  }

  /** One request for events. Returns when the server ends it; raises an error when it breaks or is silent for long. */
  async readEvents(signal, receive) {
    const abort = new AbortController();
    let timer;
    const restartTimer = () => {
      clearTimeout(timer);
      timer = setTimeout(() => abort.abort(), 1000 * MAX_SILENCE_SECONDS);
    };
    restartTimer();
    try {
      const headers = this.lastId ? { "Last-Event-ID": this.lastId } : {};
      const response = await this.request("v1/events", { headers, signal: AbortSignal.any([signal, abort.signal]) });
      const difference = Date.parse(response.headers.get("Date")) / 1000 - Date.now() / 1000;
      this.clockAhead = Math.abs(difference) > MAX_CLOCK_DIFFERENCE_SECONDS ? difference : 0;
      const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
      for (let text = ""; ; ) {
        const { value, done } = await reader.read();
        if (done) return;
        restartTimer();
        const events = (text + value).split("\n\n");
        text = events.pop();
        for (const event of events) this.readEvent(event, receive);
      }
    } finally {
      clearTimeout(timer);
    }
  }

  readEvent(event, receive) {
    for (const line of event.split("\n")) {
      if (line.startsWith("id: ")) this.lastId = line.slice(4);
      if (line.startsWith("data: ")) receive(JSON.parse(line.slice(6)));
    }
  }

  /** Save a model version as a file. */
  async download(version) {
    const response = await this.request(`v1/models/${version}`);
    const given = /filename="([^"]+)"/.exec(response.headers.get("Content-Disposition"));
    saveFile(await response.blob(), given?.[1] ?? `v${version}.safetensors`);
  }
}
