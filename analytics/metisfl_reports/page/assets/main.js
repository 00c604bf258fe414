// Where the page begins: a report shows its data, everything else follows a controller.

import { Connection } from "./connection.js";
import { element, find, resize, setText, show } from "./elements.js";
import { Page } from "./sections.js";
import { State } from "./state.js";
import { showNotice } from "./summary.js";

const TOKEN_KEY = "metisfl-token";
const ACTIONS = { pause: "Pause", resume: "Resume", stop: "Stop…" };

function showReport(data) {
  const state = new State();
  state.apply(data);
  // A report begins with the model's quality. The live page begins with what the learners do.
  find("#statistics").before(find("#learners"), find("#evaluators"));
  find("#rounds").before(find("#timeline"));
  new Page().update(state, Object.keys(data));
  const { createdAt, versions } = state.run;
  const releases = Object.entries(versions).map(([name, version]) => `${name} ${version}`);
  setText(find("#footer"), [`${createdAt.slice(0, 16).replace("T", " ")} UTC`, ...releases].join(" · "));
}

async function showLive(token) {
  const state = new State(), connection = new Connection(token), changed = new Set();
  const attempt = (promise) => promise.then(() => showNotice(""), (error) => showNotice(`${error.message}.`));
  const page = new Page({ download: (version) => attempt(connection.download(version)) });
  const act = (action) => attempt(connection.request(`v1/${action}`, { method: "POST" }));

  const draw = () => {
    page.update(state, changed);
    showActions(state.isAway ? [] : state.actions, act);
    setText(find("#footer"), state.isAway ? "" : "Connected; this page updates itself.");
    changed.clear();
  };
  const redraw = (fields) => {
    if (!changed.size) requestAnimationFrame(draw);
    for (const field of fields) changed.add(field);
  };
  const receive = (changes) => {
    if (state.isAway) showNotice("");
    state.clockAhead = connection.clockAhead;
    state.apply(changes);
    redraw(Object.keys(changes));
  };
  const onBreak = (problem) => {
    if (!state.ending) showNotice(`Connecting again: ${problem}.`);
    state.disconnect();
    redraw(["absent"]);
  };
  const timer = setInterval(() => {
    if (!document.hidden && state.federation) page.update(state, ["time"]);
  }, 1000);

  try {
    await connection.follow(receive, onBreak);
  } catch {
    askForToken(token ? "This token was not accepted." : "");
  } finally {
    clearInterval(timer);
  }
}

function showActions(actions, act) {
  const group = find("#actions");
  // Elements are kept, so that the button that pauses and resumes does not lose the focus.
  resize(group, actions.length, () => actionButton(act));
  actions.forEach((action, index) => {
    group.children[index].dataset.action = action;
    setText(group.children[index], ACTIONS[action]);
  });
}

function actionButton(act) {
  const button = element("button", { type: "button" });
  button.addEventListener("click", async () => {
    const { action } = button.dataset;
    if (action !== "stop" || (await confirmStop())) await act(action);
  });
  return button;
}

function confirmStop() {
  const dialog = find("#confirm-stop");
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(dialog.returnValue === "stop"), { once: true });
  });
}

function askForToken(reason) {
  show(find("#page"), false);
  show(find("#access"), true);
  setText(find("#access-reason"), reason);
  find("#token").focus();
  find("#access").addEventListener("submit", (event) => {
    event.preventDefault();
    const text = find("#token").value.trim(), [, ofAddress] = text.split("#token=");
    location.hash = ofAddress ? `token=${ofAddress}` : new URLSearchParams({ token: text });
  });
}

/** The token in the address, which is then removed from it, or the one that this tab used before. */
function readToken() {
  const given = new URLSearchParams(location.hash.slice(1)).get("token");
  if (given) history.replaceState(null, "", location.pathname + location.search);
  try {
    if (given) sessionStorage.setItem(TOKEN_KEY, given);
    return given ?? sessionStorage.getItem(TOKEN_KEY);
  } catch {
    // Storage can be forbidden; then the token is asked for after a reload.
    return given;
  }
}

const data = JSON.parse(find("#data").textContent);
if (data) showReport(data);
else {
  addEventListener("hashchange", () => location.reload());
  showLive(readToken());
}
