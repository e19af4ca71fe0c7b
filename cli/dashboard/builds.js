// The list of recent builds, and the details of one of them.

import {
  byId,
  clipped,
  count,
  duration,
  element,
  request,
  showAll,
  showFigures,
  showPlaceholder,
  showText,
  stepName,
  sum,
} from "./page.js";
import { lengthOf, TimelineView } from "./timeline.js";

/** Maximum number of steps in a list. */
const LISTED_MAX = 100;

/** Number of steps after which a log has no more. */
const STEPS_MAX = 100_000;

/** The timeline of a running build is fetched again after this time, and some more for each step. */
const REFRESH_MS = 15_000;
const REFRESH_MS_PER_STEP = 2;

/** @type {Build[]} */
let builds = [];
/** @type {Timeline | undefined} */
let timeline;
let fetchedAt = 0;
/** The selected step, and the reasons why it ran. */
let selected = { step: -1, reasons: "" };

const DATES = new Intl.DateTimeFormat(undefined, {
  month: "short",
  day: "numeric",
  hour: "numeric",
  minute: "2-digit",
});
const search = /** @type {HTMLInputElement} */ (byId("search"));
const view = new TimelineView(/** @type {HTMLCanvasElement} */ (byId("timeline")), byId("unzoom"), (step, isChosen) =>
  isChosen ? select(step) : describe(step < 0 ? selected.step : step),
);
search.oninput = showLongest;

addEventListener("popstate", showCurrent);

/** @type {() => string | null} */
const chosen = () => new URLSearchParams(location.search).get("build");

/** @type {() => Build | undefined} Returns the build that the address names, or else the newest one. */
const current = () => builds.find((it) => it.id === (chosen() ?? it.id));

/**
 * Fetches the list, and the current build if it has changed.
 * @returns {Promise<void>}
 */
export async function refreshBuilds() {
  builds = await request("builds");
  await showCurrent();
}

/** @type {(it: Build | undefined) => string} Single calls may continue a build that has ended. */
const version = (it) => `${it?.state} ${it?.end?.elapsed_ms}`;

/** @returns {Promise<void>} */
async function showCurrent() {
  const build = current();
  const rows = builds.map((it) => ({ ...it, isCurrent: it === build }));
  showAll(
    "build-list",
    rows,
    buildRow,
    "None yet. Builds appear here when you run mesh make, mesh xargs or mesh test.",
  );
  byId("build-missing").hidden = Boolean(build) || chosen() === null;
  if (!build) [byId("build").hidden, timeline] = [true, undefined];
  const isKnown = build?.id === timeline?.build.id && version(build) === version(timeline?.build);
  const isDue = performance.now() - fetchedAt > REFRESH_MS + REFRESH_MS_PER_STEP * (timeline?.steps.length ?? 0);
  if (!build || (isKnown && !(build.state === "running" && isDue))) return;
  /** @type {Timeline} */
  const fetched = await request(`builds/${build.id}`);
  if (current()?.id !== build.id) return;
  if (build.id !== timeline?.build.id) selected = { step: -1, reasons: "" };
  [timeline, fetchedAt] = [fetched, performance.now()];
  showTimeline(fetched);
  await showCauses(fetched);
}

/** @type {(it: Build & { isCurrent: boolean }) => HTMLElement} */
function buildRow({ id, command, directory, at_ms, state, end, isCurrent }) {
  const button = element(
    "button",
    "",
    element("span", `state-${state}`, state),
    clipped(command, "code"),
    clipped(directory, "faint"),
    element("span", "", end ? duration(end.elapsed_ms) : ""),
    element("span", "faint", DATES.format(Math.min(at_ms, 8e15))),
  );
  button.ariaPressed = String(isCurrent);
  button.onclick = () => {
    history.pushState(null, "", `?${new URLSearchParams({ build: id })}#builds`);
    return showCurrent();
  };
  return element("li", "", button);
}

/** @type {(it: Totals | null) => string} */
function saving(it) {
  if (typeof it?.saved_ms !== "number") return "…";
  return `${it.saved_is_lower_bound ? "≥ " : ""}${duration(it.saved_ms)}`;
}

/** @type {(it: Timeline) => void} */
function showTimeline(it) {
  const { build, steps, critical } = it;
  const { end, totals } = build;
  const time = (/** @type {Step[]} */ all) => sum(all, (step) => step[1] - step[0]) / 1000;
  const elapsed = end?.elapsed_ms ?? (steps.at(-1)?.[1] ?? 0) / 1000;
  byId("build").hidden = false;
  byId("build-steps").hidden = steps.length === 0;
  showText("build-command", build.command);
  showText("build-directory", build.directory);
  showText("build-date", `${DATES.format(Math.min(build.at_ms, 8e15))}, ${build.state}`);
  showFigures("build-totals", [
    ["Steps run", count(totals?.run ?? steps.length)],
    ["On others", count(totals?.elsewhere ?? steps.filter((step) => step[2] > 0).length)],
    ["Cached", totals ? count(totals.reused) : "…"],
    ["Ran without mesh", totals ? count(totals.local) : "…"],
    ["Machines", count(new Set(steps.map((step) => step[2])).size)],
    ["Parallelism", ((end?.work_ms || time(steps)) / Math.max(elapsed, 1)).toFixed(1)],
    ["Critical path", duration(time(critical.map((step) => steps[step])))],
    ["Time saved", saving(end)],
  ]);
  const parts = Object.entries(end?.time_ms ?? {}).filter(([, ms]) => ms > 0);
  showText("build-time", parts.map(([part, ms]) => `${part} ${duration(ms)}`).join(" + "));
  const cut = steps.length >= STEPS_MAX ? [`The timeline has the first ${count(steps.length, "step")}.`] : [];
  showAll("notes", [...(end?.notes ?? []), ...cut], (note) => element("li", "", note));
  view.show(it);
  showSteps("critical", critical);
  showLongest();
  describe(selected.step);
}

/** @type {(it: Timeline) => Promise<void>} */
async function showCauses(it) {
  // The history of the project is compared when the build has ended.
  showPlaceholder("causes", it.build.end ? "Comparing…" : "Known when the build has ended.");
  if (!it.build.end) return;
  /** @type {{ reasons: [string, number][], skipped: number }} */
  const { reasons, skipped } = await request(`builds/${it.build.id}/causes`);
  if (it !== timeline) return;
  if (skipped) reasons.push(["also changed; select one for details", skipped]);
  showAll("causes", reasons, ([reason, steps]) =>
    element("li", "", element("bdi", "grow", reason), element("span", "faint", count(steps, "step"))),
  );
}

/** @returns {void} */
function showLongest() {
  const [steps, wanted] = [timeline?.steps ?? [], search.value.toLowerCase()];
  const numbers = [...steps.keys()].filter((it) => steps[it][4].toLowerCase().includes(wanted));
  const length = (/** @type {number} */ it) => steps[it][1] - steps[it][0];
  showSteps(
    "longest",
    numbers.sort((a, b) => Number(!steps[a][5]) - Number(!steps[b][5]) || length(b) - length(a)),
  );
}

/** @type {(id: string, numbers: number[]) => void} */
function showSteps(id, numbers) {
  const steps = timeline?.steps ?? [];
  const rows = numbers.slice(0, LISTED_MAX).map((number) => ({ number, step: steps[number] }));
  /** @type {(it: { number: number, step: Step }) => HTMLElement} */
  const row = ({ number, step }) => {
    const button = element("button", "", stepName(step[4], "code grow"), element("span", "faint", lengthOf(step)));
    if (step[5]) button.prepend(element("span", "state-failed", "failed"));
    button.onclick = () => select(number);
    return element("li", "", button);
  };
  showAll(id, rows, row, "No step matches.");
}

/** @type {(step: number) => Promise<void>} */
async function select(step) {
  const own = { step, reasons: "" };
  selected = own;
  view.select(step);
  describe(step);
  if (step < 0 || !timeline?.build.end) return;
  /** @type {string[]} */
  const reasons = await request(`builds/${timeline.build.id}/causes/${step}`);
  own.reasons = `Why it ran: ${reasons.join("; ")}.`;
  describe(selected.step);
}

/** @type {(number: number) => void} */
function describe(number) {
  const step = timeline?.steps[number];
  if (!timeline || !step) {
    byId("step").replaceChildren();
    return;
  }
  const failure = step[5] ? `, and failed: ${step[5]}` : "";
  const where = [` ran for ${lengthOf(step)} on `, element("bdi", "", timeline.machines[step[2]].name), failure];
  const why = element("div", "why", number === selected.step ? selected.reasons : "");
  byId("step").replaceChildren(element("div", "", element("bdi", "code", step[4]), ...where), why);
}
