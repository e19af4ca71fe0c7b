// Keeps the page up to date while it is visible.

import { latestVersion, refreshBuilds } from "./builds.js";
import { byId, request, showText } from "./page.js";
import { showPool } from "./pool.js";
import { refreshTeam } from "./team.js";

/** Pauses between two updates, in milliseconds. */
const POOL_PAUSE = 3000;
const BUILDS_PAUSE = 4000;
const TEAM_PAUSE = 60000;

/** @type {number | undefined} Number of the snapshot that is shown. */
let known;

/**
 * Repeats an update forever.
 * @param {() => Promise<void>} update
 * @param {number} pauseMs
 * @returns {Promise<never>}
 */
async function repeat(update, pauseMs) {
  for (;;) {
    await update();
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
    while (document.hidden) {
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    }
  }
}

/** @returns {Promise<void>} */
async function refreshPool() {
  const problem = "the dashboard has ended; start mesh dashboard again, and open its new address";
  /** @type {{ number?: number, pool?: Pool, problem?: string }} */
  const answer = await request(`pool?after=${known ?? ""}`).catch(() => ({ problem }));
  known = answer.number;
  showText("problem", answer.problem ? `The pool is not shown: ${answer.problem}.` : "");
  byId("problem").toggleAttribute("hidden", !answer.problem);
  showPool(answer.pool);
}

/** The end of the latest build when the team was last asked, and the time of that. */
let team = { version: "", at: -Infinity };

/** @returns {Promise<void>} */
async function refreshOthers() {
  await refreshBuilds();
  if (team.version === latestVersion() && performance.now() - team.at < TEAM_PAUSE) return;
  team = { version: latestVersion(), at: performance.now() };
  refreshTeam().catch(console.warn);
}

repeat(refreshPool, POOL_PAUSE);
repeat(refreshOthers, BUILDS_PAUSE);
