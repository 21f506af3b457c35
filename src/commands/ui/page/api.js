// Requests to the command that serves this page.

const RETRY_MS = 500;
const pause = () => new Promise((resolve) => setTimeout(resolve, RETRY_MS));

/** The status is 0 if the command does not answer. @type {(route: string) => Promise<{status: number, text: string}>} */
export async function ask(route) {
  try {
    const response = await request(route);
    return { status: response.status, text: await response.text() };
  } catch {
    return { status: 0, text: "The command that serves this page does not answer." };
  }
}

/** @type {(route: string, signal?: AbortSignal) => Promise<Response>} */
const request = (route, signal) => fetch(`/api/${route}`, { signal, headers: { "kagero-key": sessionStorage.secret ?? "" } });

/** Takes the link's secret out of the address bar, and exchanges it for the key, since it may work only once. */
export async function logIn() {
  if (!location.hash) return;
  sessionStorage.secret = location.hash.slice(1);
  history.replaceState(null, "", "/");
  let answer;
  while (!(answer = await ask("key")).status) await pause();
  if (answer.status === 200) sessionStorage.secret = answer.text;
}

/**
 * Reads the feed while the tab is visible: a browser has only six connections for all tabs. Returns if the key is refused.
 * @type {(onOpen: () => void, onLine: (rows: Record<string, Json>) => void) => Promise<void>}
 */
export async function follow(onOpen, onLine) {
  for (;;) {
    while (document.hidden) await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    const stop = new AbortController();
    try {
      const response = await request("feed", stop.signal);
      if (!response.ok || !response.body) return;
      onOpen();
      const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
      let rest = "";
      for (let part; !document.hidden && !(part = await reader.read()).done; ) {
        const lines = part.value.split("\n");
        lines[0] = rest + lines[0];
        rest = lines.pop() ?? "";
        for (const line of lines) onLine(JSON.parse(line));
      }
    } catch (error) {
      console.warn("the feed broke", error); // The page shows its age.
    }
    stop.abort();
    await pause();
  }
}
