// All sections of the page, which show one State.

import { AboutSection } from "./about.js";
import { AnalysesSection } from "./analyses.js";
import { CalibrationSection } from "./calibration.js";
import { ConfusionSection } from "./confusion.js";
import { find, setText, show } from "./elements.js";
import { LearnersSection } from "./learners.js";
import { MetricsSection } from "./metrics.js";
import { ModelsSection } from "./models.js";
import { RocSection } from "./roc.js";
import { RoundsSection } from "./rounds.js";
import { SitesSection } from "./sites.js";
import { StatisticsSection } from "./statistics.js";
import { showSummary } from "./summary.js";
import { TimelineSection } from "./timeline.js";
import { WarningsSection } from "./warnings.js";

class SettingsSection {
  static fields = ["settings"];

  update({ settings }) {
    show(find("#settings"), Boolean(settings));
    setText(find("#settings pre"), settings?.yaml ?? "");
  }
}

/**
 * The sections below the summary. A new one is a class in a module of its own, which `metisfl_reports.page` lists, and a
 * `<section>` in page.html. Its data are a field of ChangesDocument and of State.
 *
 * Each has `update(state)`, and `fields`, the fields of a ChangesDocument after whose change it is called. `time`
 * changes once a second. There is always a federation.
 */
const SECTIONS = [
  AboutSection, WarningsSection, AnalysesSection, MetricsSection, ConfusionSection, RocSection, CalibrationSection,
  SitesSection, StatisticsSection, TimelineSection, LearnersSection, ModelsSection, RoundsSection, SettingsSection,
];

export class Page {
  /** `actions.download(version)` saves a model version; a report has no actions. */
  constructor(actions = {}) {
    this.sections = SECTIONS.map((Section) => new Section(actions));
    this.waiting = new Set();
  }

  /** Show the state, of which these fields have changed. */
  update(state, fields) {
    show(find("#page"), true);
    showSummary(state);
    for (const field of fields) this.waiting.add(field);
    if (!state.federation) return;
    for (const section of this.sections) {
      if (section.constructor.fields.some((field) => this.waiting.has(field))) section.update(state);
    }
    this.waiting.clear();
  }
}
