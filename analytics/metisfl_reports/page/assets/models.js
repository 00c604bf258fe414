// The model versions that are stored.

import { Coverage } from "./coverage.js";
import { element, find, setText, show } from "./elements.js";
import { decimals, shellWord, size } from "./format.js";
import { SortableTable } from "./table.js";

const MAX_METRICS = 6;

export class ModelsSection {
  static fields = ["models", "ending"];

  /** `download(version)` saves a version; a report has none. */
  constructor({ download }) {
    this.download = download;
    this.table = new SortableTable("Model versions");
    this.none = element("p", { class: "soft" });
    this.encrypted = element("p", { class: "soft" },
      "The controller stores trained versions encrypted. Size and SHA-256 are those of the encrypted file.",
      download ? " To read a download, use metisfl model decrypt." : null);
    this.folder = element("code");
    this.command = element("code");
    this.files = element("p", { class: "soft" }, "The files are in ", this.folder, ". To save another version, use ", this.command);
    find("#models").append(this.encrypted, this.table.node, this.files, this.none);
  }

  update(state) {
    const models = storedModels(state);
    show(find("#models"), state.hasRounds || models.length > 0);
    show(this.none, !models.length);
    setText(this.none, state.run ? "No model was committed." : "No model is stored yet.");
    show(this.table.node, models.length > 0);
    show(this.encrypted, models.some((model) => model.encrypted));
    const { ending } = state;
    show(this.files, Boolean(ending) && models.length > 0);
    if (ending) {
      setText(this.folder, ending.folder);
      setText(this.command, `metisfl model get ${shellWord(ending.folder)} --version NUMBER -o FILE`);
    }
    const names = new Set(models.flatMap((model) => (model.metrics ?? []).map(({ name }) => name)));
    const metric = (model, name) => model.metrics?.find((each) => each.name === name)?.value;
    this.table.update([
      { title: "version", cell: ({ version }) => versionName(state, version) },
      ...[...names].slice(0, MAX_METRICS).map((name) => ({ title: name, number: true, cell: (model) => decimals(metric(model, name)) })),
      ...(models.some((model) => model.namedModels) ? [{ title: "metrics of", cell: evaluatedModels }] : []),
      ...new Coverage(state).columns(models),
      { title: "size", number: true, value: ({ bytes }) => bytes, cell: ({ bytes }) => size(bytes) },
      { title: "SHA-256", kind: "checksum", cell: ({ sha256 }) => ({ text: sha256, title: sha256 }) },
      this.download && !ending
        ? { title: "file", create: ({ version }) => this.createButton(version) }
        : { title: "file", cell: ({ version }) => fileNames(state, version) },
    ], models, ({ version }) => version);
  }

  createButton(version) {
    const button = element("button", { type: "button", class: "small", "aria-label": `Download version ${version}` }, "Download");
    button.addEventListener("click", async () => {
      button.disabled = true;
      await this.download(version);
      button.disabled = false;
    });
    return button;
  }
}

function versionName({ result, federation }, version) {
  const roles = [version === result?.version && "result", version === federation.best?.version && "best"].filter(Boolean);
  return roles.length ? `${version} (${roles.join(", ")})` : version;
}

function evaluatedModels({ namedModels }) {
  return namedModels ? "the named models, not this file" : "this file";
}

function fileNames({ federation: { globalModel, best }, result, run, ending }, version) {
  const versions = ending?.models ?? {
    "model.safetensors": run?.hasFinalFile ? result?.version : globalModel?.version,
    "best.safetensors": best?.version,
    "final.safetensors": run?.hasFinalFile ? globalModel?.version : null,
  };
  return Object.keys(versions).filter((name) => versions[name] === version).join(", ");
}

/** Newest first. The list of a finished run may lack its final version. */
function storedModels({ models, federation, run }) {
  const { globalModel } = federation, byVersion = new Map(models.map((model) => [model.version, model]));
  const metrics = federation.metrics?.filter(({ version }) => version === globalModel?.version);
  if (run && globalModel && !byVersion.has(globalModel.version)) byVersion.set(globalModel.version, { ...globalModel, metrics });
  return [...byVersion.values()].sort((a, b) => b.version - a.version);
}
