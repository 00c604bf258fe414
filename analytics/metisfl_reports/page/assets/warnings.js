// The federation's warnings.

import { element, find, resize, setText, show } from "./elements.js";
import { plural } from "./format.js";

export class WarningsSection {
  static fields = ["federation"];

  update({ federation: { warnings = [] } }) {
    const list = find("#warnings ul");
    show(find("#warnings"), warnings.length > 0);
    setText(find("#warnings h2"), plural(warnings.length, "warning"));
    resize(list, warnings.length, () => element("li", {}, element("strong"), element("span", { class: "soft" }), element("p")));
    warnings.forEach((warning, index) => {
      const [reason, scope, message] = list.children[index].children;
      setText(reason, warning.reason);
      setText(scope, warningScope(warning));
      setText(message, warning.message);
    });
  }
}

function warningScope({ learner, rounds, lastRound }) {
  const when = rounds > 1 ? plural(rounds, "round") : `round ${lastRound}`;
  return [learner, rounds && lastRound && when].filter(Boolean).map((part) => ` · ${part}`).join("");
}
