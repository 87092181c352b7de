const UNITS_MS: Readonly<Record<string, number>> = {
  ns: 1e-6,
  us: 1e-3,
  µs: 1e-3,
  // the same with the Greek letter, U+03BC
  μs: 1e-3,
  ms: 1,
  s: 1_000,
  m: 60_000,
  h: 3_600_000,
}

/** A duration in Go's notation, except `0`, which needs no unit. Python's clients send up to 17 decimals. */
export const DURATION_PATTERN =
  /^[+-]?(?:(?:[0-9]{1,12}(?:\.[0-9]{0,30})?|\.[0-9]{1,30})(?:ns|us|µs|μs|ms|s|m|h)){1,6}$/
const PART = /([0-9.]+)(ns|us|µs|μs|ms|s|m|h)/g

/** Milliseconds of a duration in Go's notation: `10s`, `1m30s`, `1.5h`, `-1s` or `0`. Null if malformed. */
export function parseDuration(text: string): number | null {
  if (text === '0') return 0
  if (!DURATION_PATTERN.test(text)) return null
  let ms = 0
  for (const [, number, unit] of text.matchAll(PART))
    ms += Number(number) * (UNITS_MS[unit ?? ''] ?? 0)
  return text.startsWith('-') ? 0 - ms : ms
}

/** Like `parseDuration`, but also reads days: `7d`, `1d12h`. */
export function parseDays(text: string): number | null {
  return parseDuration(text.replace(/^(\d+)d/, (_, days: string) => `${24 * Number(days)}h`))
}

const UNITS_S = { d: 86_400, h: 3_600, m: 60, s: 1 }

/** The two largest units, such as `1d12h`. */
export function durationText(ms: number): string {
  let left = Math.max(0, Math.round(ms / 1000))
  const parts = Object.entries(UNITS_S).flatMap(([unit, seconds]) => {
    const count = Math.floor(left / seconds)
    left -= count * seconds
    return count === 0 ? [] : [`${count}${unit}`]
  })
  return parts.slice(0, 2).join('') || '0s'
}
