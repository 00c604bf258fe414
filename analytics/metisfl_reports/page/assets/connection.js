// Requests to the controller, and the events that it sends.

import { saveFile } from "./elements.js";

const MAX_SILENCE_SECONDS = 25;
const FIRST_PAUSE_SECONDS = 0.25;
const LAST_PAUSE_SECONDS = 5;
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
    this.token = token;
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
   * Pass each event to `receive` until `isDone()`. Connects again when the connection breaks:
   * `onBreak` is called with the reason, and with nothing when events arrive again. Raises RequestError if the token is
   * refused.
   */
  async follow(receive, onBreak, isDone) {
    for (let pause = FIRST_PAUSE_SECONDS; !isDone(); pause = Math.min(2 * pause, LAST_PAUSE_SECONDS)) {
      try {
        await this.readEvents((changes) => {
          pause = FIRST_PAUSE_SECONDS;
          onBreak();
          receive(changes);
        });
      } catch (error) {
        if (error.status === 401) throw error;
        if (!isDone()) onBreak(error.name === "AbortError" ? "the controller is silent" : error.message);
      }
      await new Promise((resolve) => setTimeout(resolve, 1000 * pause));
    }
  }

  /** One request for events. Returns when the server ends it; raises an error when it breaks or is silent for long. */
  async readEvents(receive) {
    const abort = new AbortController();
    let timer;
    const restartTimer = () => {
      clearTimeout(timer);
      timer = setTimeout(() => abort.abort(), 1000 * MAX_SILENCE_SECONDS);
    };
    restartTimer();
    try {
      const headers = this.lastId ? { "Last-Event-ID": this.lastId } : {};
      const response = await this.request("v1/events", { headers, signal: abort.signal });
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
