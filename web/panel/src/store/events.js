// The node's event stream. It notices a silent connection, connects again, and rests while the page is hidden.

/** The node sends a heartbeat every 10 seconds. */
const SILENCE_MAX = 14_000;
const RETRY_AFTER = 2000;

/**
 * `opened` is called for every new connection. Events are not replayed, so the caller must then read everything again.
 * @param {{opened(): void, lost(): void, received(name: string, data: unknown): void}} handlers
 * @returns {() => void} a function that ends the stream
 */
export function followEvents(handlers) {
  /** @type {EventSource | undefined} */
  let source;
  let timer = 0;

  function close() {
    clearTimeout(timer);
    source?.close();
  }

  function fail() {
    close();
    handlers.lost();
    timer = setTimeout(connect, RETRY_AFTER);
  }

  function expectMore() {
    clearTimeout(timer);
    timer = setTimeout(fail, SILENCE_MAX);
  }

  function connect() {
    close();
    // Browsers open six HTTP/1 connections to a host. Hidden tabs must not use them up.
    if (document.hidden) return;
    source = new EventSource("/api/v1/events");
    source.onerror = fail;
    source.onopen = () => {
      expectMore();
      handlers.opened();
    };
    for (const name of ["event", "observed", "heartbeat"]) {
      source.addEventListener(name, (message) => {
        expectMore();
        handlers.received(name, JSON.parse(message.data));
      });
    }
    expectMore();
  }

  document.addEventListener("visibilitychange", connect);
  connect();
  return () => {
    document.removeEventListener("visibilitychange", connect);
    close();
  };
}
