// The federation's warnings.

import { element, find, resize, setText, show, ShowAll } from "./elements.js";
import { plural } from "./format.js";

const FIRST_WARNINGS = 6;

export class WarningsSection {
  static fields = ["federation"];

  constructor() {
    this.showAll = new ShowAll(find("#warnings ul"), FIRST_WARNINGS, "warnings");
    find("#warnings ul").after(this.showAll.node);
  }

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
    this.showAll.update();
  }
}

function warningScope({ learner, site, rounds, lastRound }) {
  const when = rounds > 1 ? plural(rounds, "round") : `round ${lastRound}`;
  return [site ?? learner, rounds && lastRound && when].filter(Boolean).map((part) => ` · ${part}`).join("");
}
