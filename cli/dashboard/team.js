// The use of the cache by the whole team.

import { byId, element, request, showAll, showFigures } from "./page.js";

/** @returns {Promise<void>} */
export async function refreshTeam() {
  /** @type {TeamUse | null} */
  const team = await request("team");
  const steps = team ? team.reused + team.executed : 0;
  byId("team").toggleAttribute("hidden", steps === 0);
  if (!team || steps === 0) return;
  showFigures("team-totals", [
    ["Steps from the cache", `${Math.round((100 * team.reused) / steps)} % of ${steps}`],
    ["Members counted", `${team.members}`],
    ["Calls not cacheable", `${team.local_count}`],
    ["Oldest copy, in days", `${team.oldest_copy_days ?? "none"}`],
  ]);
  showAll("team-misses", team.misses, ({ text, count }) => element("li", "", `${count} ran: ${text}`));
}
