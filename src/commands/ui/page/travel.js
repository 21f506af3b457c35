// Pods that move. In the API none does: a new pod is paired here with one of its family that had to leave another machine.
import { SVG, byId } from "./dom.js";

/** How long a move stays marked, and how long a vanished pod may still get a successor. */
const MEMORY_MS = 120_000;
const FLIGHT_MS = 1500;
/** More at once would only hide the page. */
const FLIGHTS_MAX = 60;

/** By the new pod's UID. @type {Map<string, {from: string, time: number}>} */
export const moves = new Map();
/** By the old pod's UID. @type {Map<string, {pod: Pod, time: number, point?: number[], isReplaced?: boolean}>} */
const leavers = new Map();
/** Each pod's node at the last drawing. @type {Map<string, string>} */
let places = new Map();

/** Whether its successor has taken the pod's cell away. @param {Pod} pod */
export const hasLeft = (pod) => pod.state === "lost" && leavers.get(pod.uid)?.isReplaced;

/** Where an element is on the page, if it is drawn. @param {string} id */
function centre(id) {
  const box = document.getElementById(id)?.getBoundingClientRect();
  return box && [box.x + box.width / 2 + scrollX, box.y + box.height / 2 + scrollY];
}

/** Call this before the scene is drawn, and its result afterwards. @param {Scene} scene */
export function planFlights({ machines, pods }) {
  const time = Date.now();
  for (const machine of machines) {
    for (const pod of machine.pods.filter((each) => each.family && !each.hasEnded)) {
      const isDrained = machine.state === "notice" || (machine.state === "cordoned" && pod.state === "stopping");
      if (pod.state === "lost" || isDrained) leavers.set(pod.uid, { ...leavers.get(pod.uid), pod, time, point: centre(pod.uid) });
      else if (pod.state === "running") leavers.delete(pod.uid);
    }
  }
  for (const map of [moves, leavers]) for (const [uid, entry] of map) if (time - entry.time > MEMORY_MS) map.delete(uid);

  const families = Map.groupBy([...leavers.values()].reverse(), (leaver) => leaver.pod.family);
  /** @type {[string, number[]][]} */
  const flights = [];
  for (const pod of places.size ? pods : []) {
    if (!pod.node || places.get(pod.uid)) continue;
    const leaver = families.get(pod.family)?.find((each) => !each.isReplaced && each.pod.node !== pod.node);
    let origin = centre(pod.uid);
    if (leaver) {
      leaver.isReplaced = true;
      moves.set(pod.uid, { from: leaver.pod.node, time });
      origin ??= leaver.point ?? centre(`node-${leaver.pod.node}`);
    }
    if (origin && flights.length < FLIGHTS_MAX) flights.push([pod.uid, origin]);
  }
  places = new Map(pods.map((pod) => [pod.uid, pod.node]));
  return () => {
    if (matchMedia("(prefers-reduced-motion)").matches) return;
    flights.forEach(([uid, origin], index) => fly(uid, origin, index * Math.min(110, FLIGHT_MS / flights.length)));
  };
}

/** @type {(uid: string, origin: number[], delay: number) => void} */
function fly(uid, origin, delay) {
  const goal = centre(uid);
  if (!goal) return;
  const cell = byId(uid);
  const [[x0, y0], [x1, y1]] = [origin, goal];
  const [dx, dy] = [x0 - x1, y0 - y1];
  const lift = Math.min(210, 50 + Math.abs(dx) / 3);
  const frames = Array.from({ length: 31 }, (_, step) => {
    const left = 1 - step / 30;
    const arc = 2 * left * (1 - left);
    return { translate: `${dx * left}px ${dy * left - lift * arc}px`, scale: 1 + arc * 0.6, zIndex: 3 };
  });
  /** @type {KeyframeAnimationOptions} */
  const timing = { id: "flight", duration: FLIGHT_MS, delay, easing: "cubic-bezier(.5,0,.2,1)", fill: "backwards" };
  cell.animate(frames, timing);

  const trail = byId("trails").appendChild(document.createElementNS(SVG, "path"));
  trail.setAttribute("d", `M${x0} ${y0}Q${(x0 + x1) / 2} ${(y0 + y1) / 2 - lift} ${x1} ${y1}`);
  trail.setAttribute("pathLength", "1");
  trail.style.cssText = cell.style.cssText;
  trail.animate({ strokeDashoffset: [1, 0] }, timing);
  trail.animate({ opacity: 0 }, { duration: FLIGHT_MS, delay: delay + FLIGHT_MS / 2 }).onfinish = () => trail.remove();
}
