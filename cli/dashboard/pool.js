// The pool at this moment, and the contributions of its members.

import {
  byId,
  clipped,
  count,
  duration,
  element,
  rate,
  showAll,
  showFigures,
  showText,
  stepName,
  sum,
} from "./page.js";

/** Number of colours in the style sheet. */
const COLOURS = 8;

/** Maximum number of slots that a bar shows as separate cells. */
const CELLS_MAX = 32;

/** Number of members above which each gets a small card, so that hundreds fit on the screen. */
const LARGE_CARDS_MAX = 24;

/** Maximum number of listed steps that have a lease. */
const LEASED_MAX = 12;

/** @type {(mark: number) => string} */
const colour = (mark) => `mark-${mark % COLOURS}`;

/** @type {(member: Pick<Member, "busy">) => number} */
const busy = (member) => sum(member.busy, ([, cores]) => cores);

/** @type {(member: Member, steps: OpenStep[]) => number} Returns its free slots whose steps have not started. */
function fetchingOn(member, steps) {
  const leased = steps.filter((it) => it.stage === "leased" && it.member === member.name);
  return member.reason ? 0 : Math.min(member.slots - busy(member), leased.length);
}

/**
 * Shows a snapshot, or hides the last one.
 * @param {Pool | undefined} pool
 * @returns {void}
 */
export function showPool(pool) {
  for (const id of ["pool", "contributions"]) byId(id).toggleAttribute("hidden", !pool);
  if (!pool) return;
  const { members } = pool;
  const present = members.filter((it) => it.state !== "away").length;
  const fetching = sum(members, (it) => fetchingOn(it, pool.steps));
  showText("fetching", fetching ? `${count(fetching, "slot")} ${fetching === 1 ? "is" : "are"} fetching inputs.` : "");
  showText("own", `on ${members[0].name}`);
  showAll("warnings", pool.warnings, (text) => element("li", "problem", `Warning: ${text}.`));
  showFigures("totals", [
    ["Members present", `${count(present)} of ${count(members.length + pool.omitted_members)}`],
    ["Slots busy", `${count(sum(members, busy))} of ${count(sum(members, (it) => it.slots))}`],
    ["Steps waiting", count(sum(members, (it) => it.waiting))],
    ["Transfers", rate(sum(members, (it) => it.received_per_s))],
    ["Time saved here", duration(pool.saved_ms)],
  ]);
  showAll("requesters", pool.requesters, requester, "No member has work.");
  byId("members").classList.toggle("dense", members.length > LARGE_CARDS_MAX);
  const named = withDistinctNames(members);
  showAll("members", named.map(cardOf), card);
  showText("omitted", pool.omitted_members ? `and ${count(pool.omitted_members)} more` : "");
  showAll("steps", stepRows(pool.steps, fetching > 0), step, "None at the moment.");
  showCredits(named);
}

/** @type {(members: Member[]) => Member[]} Adds the beginning of its id to each name that several members have. */
function withDistinctNames(members) {
  const byName = Map.groupBy(members, (it) => it.name);
  const isUnique = (/** @type {Member} */ it) => byName.get(it.name)?.length === 1;
  return members.map((it) => (isUnique(it) ? it : { ...it, name: `${it.peer.slice(0, 6)} ${it.name}` }));
}

/** @type {(it: Pool["requesters"][number]) => HTMLElement} */
function requester({ mark, name, cores, waiting }) {
  const work = count(cores, "core") + (waiting ? `, ${count(waiting)} waiting` : "");
  return element("li", "", element("i", colour(mark)), clipped(name), element("span", "faint", work));
}

/** @typedef {Pick<Member, "name" | "state" | "slots" | "busy"> & { note: string }} Card */

/**
 * Returns the part of a member that its card shows, so that other changes do not redraw it.
 * @param {Member} member
 * @returns {Card}
 */
function cardOf({ name, role, state, reason, slots, busy, waiting, received_per_s, sent_per_s }) {
  const traffic = received_per_s > sent_per_s ? `↓ ${rate(received_per_s)}` : sent_per_s && `↑ ${rate(sent_per_s)}`;
  const parts = [reason, waiting && `${count(waiting)} waiting`, traffic].filter(Boolean);
  const withoutSlots = role === "volunteer" ? "no work" : state === "unknown" ? "no report" : "offers no slots";
  const plain = slots || state === "away" ? state : withoutSlots;
  const note = [role === "volunteer" && role, ...(parts.length ? parts : [plain])].filter(Boolean).join(" · ");
  return { name, state, slots, busy, note };
}

/** @type {(it: Card) => HTMLElement} */
function card(it) {
  const figure = element("span", "faint", it.slots ? `${busy(it)}/${it.slots}` : "");
  const slots = bar(it.busy.map(([mark, cores]) => [mark, cores / it.slots]));
  if (it.slots > 1 && it.slots <= CELLS_MAX) {
    slots.classList.add("cells");
    slots.style.setProperty("--slots", String(it.slots));
  }
  const note = element("div", "line", clipped(it.note, "faint"));
  const name = element("div", "line", element("bdi", "cut", it.name), figure);
  return Object.assign(element("li", it.state, name, slots, note), { title: `${it.name}: ${it.note}` });
}

/**
 * Returns a bar with a part for each mark and share.
 * @param {number[][]} parts
 * @returns {HTMLElement}
 */
function bar(parts) {
  const spans = parts.map(([mark, share]) => {
    const span = element("span", colour(mark));
    span.style.width = `${100 * share}%`;
    return span;
  });
  return element("div", "bar", ...spans);
}

/**
 * Returns the oldest step for each reason to wait, and then the steps that have a lease.
 * @param {OpenStep[]} steps
 * @param {boolean} isFetching
 * @returns {OpenStep[]}
 */
function stepRows(steps, isFetching) {
  const oldest = [...steps].sort((a, b) => b.age_s - a.age_s);
  const waiting = oldest.filter((it) => it.stage === "waits");
  const reasons = [...new Set(waiting.map((it) => it.reason))].map((reason) => {
    const [first, other] = waiting.filter((it) => it.reason === reason);
    const rest = isFetching && reason === "all slots that fit are busy" ? " or fetching inputs" : "";
    return { ...first, reason: `${other ? "waits, with others" : "waits"}: ${reason}${rest}` };
  });
  const leased = oldest.filter((it) => it.stage !== "waits");
  leased.sort((a, b) => Number(b.stage === "runs") - Number(a.stage === "runs"));
  return [...reasons, ...leased.slice(0, LEASED_MAX)];
}

/** @type {(it: OpenStep) => HTMLElement} */
function step({ text, mark, member, reason, age_s }) {
  const what = element("div", "grow", element("div", "line", stepName(text, "code")));
  if (reason) what.append(element("div", "why", reason));
  const age = element("span", "faint", `${count(age_s)} s`);
  return element("li", "", element("i", colour(mark)), what, clipped(member ?? "", "faint"), age);
}

/**
 * Shows the members that have given or used core time, those that have given most first.
 * @param {Member[]} members
 * @returns {void}
 */
function showCredits(members) {
  const all = members.flatMap(({ name, credit }) => (credit ? [{ name, ...credit }] : []));
  all.sort((a, b) => b.given_ms - a.given_ms);
  const total = sum(all, (it) => it.given_ms);
  const rows = all.map((it) => ({
    name: (it.partial ? "* " : "") + it.name,
    share: Math.round((100 * it.given_ms) / Math.max(total, 1)) / 100,
    times: [it.given_ms, it.given_daily_ms, it.used_ms].map(duration),
  }));
  showAll("credits", rows, ({ name, share, times }) => {
    const cells = [element("td", "cut", clipped(name)), element("td", "share", bar([[0, share]]))];
    return element("tr", "", ...cells, ...times.map((it) => element("td", "", it)));
  });
  const partial = all.some((it) => it.partial) ? " * Only the work with this machine." : "";
  const note = `Core time from signed receipts; per day is a recent average.${partial}`;
  showText("credit-note", all.length ? note : "No member has run steps for another one yet.");
}
