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

/** Time for each of its steps before the timeline of a running build is fetched again. */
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
  builds = (await request("builds").catch(() => undefined)) ?? builds;
  await showCurrent();
}

/** @type {() => string} Returns a text that changes when a build begins or ends. */
export const latestVersion = () => builds.map((it) => it.id + version(it)).join();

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
  // A long timeline is fetched less often.
  const isDue = performance.now() - fetchedAt > REFRESH_MS_PER_STEP * (timeline?.steps.length ?? 0);
  const hasAdvanced = JSON.stringify(build?.totals) !== JSON.stringify(timeline?.build.totals);
  if (!build || (isKnown && !(hasAdvanced && isDue))) return;
  /** @type {Timeline | undefined} A log may be removed between two requests, and the dashboard may end. */
  const fetched = await request(`builds/${build.id}`).catch(() => undefined);
  if (current()?.id !== build.id) return;
  if (!fetched) {
    if (build.id !== timeline?.build.id) [byId("build").hidden, timeline] = [true, undefined];
    return;
  }
  if (build.id !== timeline?.build.id) [selected, search.value] = [{ step: -1, reasons: "" }, ""];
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
  button.setAttribute("value", id);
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
  byId("build-steps").hidden = steps.length + it.cached.length === 0 && build.state !== "failed";
  byId("build-runs").hidden = steps.length === 0;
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
  showSteps("critical", critical, []);
  showLongest();
  describe(selected.step);
}

/** @type {(it: Timeline) => Promise<void>} */
async function showCauses(it) {
  // The history of the project is compared when the build has ended.
  showPlaceholder("causes", it.build.end ? "Comparing…" : "Known when the build has ended.");
  if (!it.build.end) return;
  /** @type {{ reasons: [string, number][], skipped: number }} */
  const { reasons, skipped } = await request(`builds/${it.build.id}/causes`).catch(() => ({
    reasons: [],
  }));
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
  numbers.sort((a, b) => Number(!steps[a][5]) - Number(!steps[b][5]) || length(b) - length(a));
  const cached = (timeline?.cached ?? []).filter((it) => it.toLowerCase().includes(wanted));
  showSteps("longest", numbers, cached);
  const end = timeline?.build.state === "failed" && !steps.some((it) => it[5]) && timeline.build.end;
  const failure = "No step has failed. The failure is in a command that is no step, which the build's output names";
  showText("other-failure", end ? `${failure}: exit status ${end.code}.` : "");
}

/** @type {(id: string, numbers: number[], cached: string[]) => void} */
function showSteps(id, numbers, cached) {
  const steps = timeline?.steps ?? [];
  const rows = numbers.slice(0, LISTED_MAX).map((number) => ({ number, step: steps[number] }));
  /** @type {(it: { number: number, step: Step } | string) => HTMLElement} */
  const row = (it) => {
    if (typeof it === "string") return element("li", "", stepName(it, "code grow"), element("span", "faint", "cached"));
    const { number, step } = it;
    const button = element("button", "", stepName(step[4], "code grow"), element("span", "faint", lengthOf(step)));
    if (step[5]) button.prepend(element("span", "state-failed", "failed"));
    button.setAttribute("value", String(number));
    button.onclick = () => select(number);
    return element("li", "", button);
  };
  showAll(id, [...rows, ...cached.slice(0, LISTED_MAX)], row, "No step matches.");
}

/** @type {(step: number) => Promise<void>} */
async function select(step) {
  const own = { step, reasons: "" };
  selected = own;
  view.select(step);
  describe(step);
  if (step < 0 || !timeline?.build.end) return;
  /** @type {string[]} */
  const reasons = await request(`builds/${timeline.build.id}/causes/${step}`).catch(() => ["unknown"]);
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
