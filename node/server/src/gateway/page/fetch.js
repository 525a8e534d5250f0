// Fetches the node's documents, and repeats that while the page is visible.

export const PAUSE = 2000 // ms between a response and the next request
const TIMEOUT = 16_000 // ms

// The node has not responded, or has responded with an error. Any other exception is a fault of the page.
export class NodeError extends Error {
  constructor(message, hasResponded) {
    super(message)
    this.hasResponded = hasResponded
  }
}

export async function get(path) {
  const gone = () => Promise.reject(new NodeError('The node does not respond.', false))
  // A relative URL would inherit a user and password from the address bar, and `fetch` rejects such a URL.
  const url = location.origin + location.pathname + path
  const response = await fetch(url, { cache: 'no-store', signal: AbortSignal.timeout(TIMEOUT) }).catch(gone)
  const text = await response.text().catch(gone)
  if (!response.ok) throw new NodeError(`The node returned HTTP ${response.status}: ${text.trim()}`, true)
  try {
    return JSON.parse(text)
  } catch {
    throw new NodeError(`The response for ${path.split('?')[0]} is not JSON. Check the proxy in front of the node.`, true)
  }
}

// Encodes the text of a key for a query. Only the node parses keys.
export function keyParameter(text) {
  const bytes = Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte))
  return btoa(bytes.join('')).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '')
}

// Runs `round` again and again, one at a time. It may return the pause after it, in ms. Returns a function that
// starts the next round as soon as possible.
export function repeat(round) {
  let isWanted = false
  let endPause = () => {}
  const wake = () => {
    isWanted = true
    endPause()
  }
  async function run() {
    for (;;) {
      isWanted = false
      // An exception must not end the updates.
      const pause = document.hidden ? PAUSE : await round().catch(reportError)
      if (isWanted) continue
      await new Promise((resolve) => {
        endPause = resolve
        setTimeout(resolve, pause ?? PAUSE)
      })
    }
  }
  document.addEventListener('visibilitychange', wake)
  run()
  return wake
}
