// Formats numbers, sizes and times for display.

export const DAY = 86400
export const HIDDEN_KEYS = 'Keys are hidden unless you may read them. With http.login, you can log in as a user who may'

export const clamp = (value, most) => Math.max(0, Math.min(most, value))

const digits = (value) => value.toFixed(value < 9.95 && value % 1 ? 1 : 0)
export const whole = (value) => value.toLocaleString('en')
export const rate = (value) => (value < 0.05 ? '0' : value < 10 ? value.toFixed(1) : whole(Math.round(value)))
export const several = (count, what) => `${whole(count)} ${what}${count === 1 ? '' : 's'}`
export const percent = (part) => (part > 0 && part < 0.005 ? '< 1 %' : `${Math.round(part * 100)} %`)
export const clock = (ms) => new Date(ms).toLocaleTimeString('en-GB')
export const latency = (seconds) => (Math.abs(seconds) < 1 ? `${digits(seconds * 1000)} ms` : `${digits(seconds)} s`)
// Formats a latency that may be far below a millisecond.
export const fineLatency = (seconds) => (seconds < 0.001 ? `${Math.round(seconds * 1e6)} µs` : latency(seconds))

export function size(bytes) {
  const power = clamp(Math.floor(Math.log2(bytes * 1.024) / 10), 4)
  return `${digits(power ? bytes / 1024 ** power : Math.round(bytes))} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`
}

export function duration(seconds) {
  const [unit, name] = [[DAY, 'd'], [3600, 'h'], [60, 'min']].find(([unit]) => seconds >= 2 * unit) ?? [1, 's']
  return `${whole(Math.max(0, Math.floor(seconds / unit)))} ${name}`
}
