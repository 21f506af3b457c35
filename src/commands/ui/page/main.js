// Starts the page, and draws it whenever something has changed.
import { follow, logIn } from "./api.js";
import { applicationsPanel } from "./applications.js";
import { listen, namespaceOptions } from "./controls.js";
import { drawDetail } from "./detail.js";
import { byId, note, patch, redraw } from "./dom.js";
import { historyPanel } from "./history.js";
import { batchPanel, eventsPanel, waitingPanel } from "./lists.js";
import { machinesPanel } from "./machines.js";
import { onLine, onOpen, scene } from "./model.js";
import { problemsPanel } from "./problems.js";
import { raftPanel } from "./raft.js";
import { sitesPanel } from "./sites.js";
import { contactBadge, isOld, oldBanner, summaryPanel } from "./summary.js";
import { tenantsPanel } from "./tenants.js";
import { planFlights } from "./travel.js";
import { risksPanel, volumesPanel } from "./volumes.js";

/** What fills each element of index.html. @type {Record<string, (scene: Scene) => Child>} */
const PANELS = {
  contact: contactBadge,
  namespace: namespaceOptions,
  old: oldBanner,
  summary: summaryPanel,
  problems: problemsPanel,
  applications: applicationsPanel,
  sites: sitesPanel,
  volumes: volumesPanel,
  risks: risksPanel,
  machines: machinesPanel,
  tenants: tenantsPanel,
  waiting: waitingPanel,
  batch: batchPanel,
  history: historyPanel,
  raft: raftPanel,
  events: eventsPanel,
};
let frame = 0;

function draw() {
  frame = 0;
  if (byId("picture").hidden) return;
  const current = scene();
  const startFlights = planFlights(current);
  byId("picture").classList.toggle("old", isOld());
  for (const [id, panel] of Object.entries(PANELS)) {
    try {
      patch(byId(id), panel(current));
    } catch (error) {
      // One odd object must not freeze the other panels.
      patch(byId(id), note(`This part cannot be drawn: ${error}`));
      reportError(error);
    }
  }
  drawDetail(current);
  startFlights();
}

listen();
addEventListener("redraw", () => (frame ||= requestAnimationFrame(draw)));
setInterval(redraw, 1000); // Ages and countdowns.
await logIn();
await follow(onOpen, (rows) => {
  onLine(rows);
  byId("picture").hidden = false;
  if (Object.keys(rows).length) redraw();
});
for (const id of ["top", "old", "picture"]) byId(id).hidden = true;
byId("locked").hidden = false;
