// The stream of a page's data. A hidden tab has none, so the cluster is not asked for it.

const LATE = 7000; // milliseconds without news after which figures count as old

let source = null;
let wanted = null; // the address of the stream, and its listeners
let late = null;
let current = false;

// Return whether the last data is fresh, and belongs to the present address. Nothing else may be acted on.
export const isCurrent = () => current;

// Listen to a stream instead of the one before, after `delay` milliseconds.
export function listen(address, onData, onOld, delay) {
  wanted = { address, onData, onOld: () => { current = false; onOld(); } };
  current = false;
  stop();
  late = setTimeout(restart, delay);
}

function stop() {
  source?.close();
  source = null;
  clearTimeout(late);
}

function restart() {
  stop();
  if (document.hidden || !wanted) return;
  const { address, onData, onOld } = wanted;
  source = new EventSource(address);
  late = setTimeout(onOld, LATE);
  source.onmessage = (event) => {
    clearTimeout(late);
    late = setTimeout(onOld, LATE);
    const data = JSON.parse(event.data);
    current = !("error" in data);
    onData(data);
  };
  source.onerror = () => {
    onOld();
    // A browser gives up after an answer that is no stream, as of a proxy whose server is gone.
    if (source?.readyState === EventSource.CLOSED) late = setTimeout(restart, 2000);
  };
}

document.addEventListener("visibilitychange", restart);
addEventListener("pagehide", () => source?.close());
addEventListener("pageshow", (event) => event.persisted && restart());
