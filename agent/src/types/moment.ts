/** Moments in the past, as people type them. Without a zone they are in the local one. */

const UNITS_MS: readonly (readonly [RegExp, number])[] = [
  [/^s(?:ec(?:ond)?s?)?$/, 1_000],
  [/^m(?:in(?:ute)?s?)?$/, 60_000],
  [/^h(?:(?:ou)?rs?)?$/, 3_600_000],
  [/^d(?:ays?)?$/, 86_400_000],
  [/^w(?:eeks?)?$/, 604_800_000],
]
const AGO = /^-?((?:\d{1,6}(?:\.\d+)? ?[a-z]+ ?)+?)(?: ?ago)?$/
const DAY = String.raw`today|yesterday|\d{4}-\d\d-\d\d`
const CLOCK = String.raw`(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)? ?([ap]m)?`
const DAY_AND_CLOCK = new RegExp(`^(${DAY})?(?:[t ]?${CLOCK})? ?(z|utc|[+-]\\d\\d:?\\d\\d)?$`)
/** The clocks of two hosts differ a little. */
const SKEW_MS = 60_000

export const MOMENT_EXAMPLES = '14:05, "yesterday 14:05", "2h ago" or 2026-12-24T14:05:00Z'

/** @returns Unix ms @throws Error for the operator */
export function parseMoment(typed: string, nowMs: number): number {
  const text = typed.trim().toLowerCase().replace(/\s+/g, ' ')
  const ms = text === 'now' ? nowMs : (onCalendar(text, nowMs) ?? nowMs - agoMs(text))
  if (Number.isNaN(new Date(ms).getTime()))
    throw new Error(`${JSON.stringify(typed)} is not a time; write it like ${MOMENT_EXAMPLES}`)
  if (ms <= nowMs + SKEW_MS) return Math.floor(ms)
  const hint = /^\d\d?:/.test(text) ? `; did you mean "yesterday ${text}"?` : ''
  throw new Error(`${typed} is in the future: the time on this host is ${momentText(nowMs)}${hint}`)
}

/** Such as `2026-12-24 14:05:09`, in the local zone. `parseMoment` reads it. */
export function momentText(ms: number): string {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000)
  return local.toISOString().slice(0, 19).replace('T', ' ')
}

/** NaN if it is no such text. */
function agoMs(text: string): number {
  const parts = [...(AGO.exec(text.slice(0, 40))?.[1] ?? '').matchAll(/([\d.]+) ?([a-z]+)/g)]
  const sizes = parts.map(
    ([, count, unit = '']) =>
      Number(count) * (UNITS_MS.find(([name]) => name.test(unit))?.[1] ?? Number.NaN),
  )
  return sizes.length === 0 ? Number.NaN : sizes.reduce((sum, size) => sum + size)
}

/** Null if it is no such text; NaN if there is no such day or time. A day alone means its beginning. */
function onCalendar(text: string, nowMs: number): number | null {
  const [, day, hour, minute = '00', second = '00', part = '', half, zone = ''] =
    DAY_AND_CLOCK.exec(text) ?? []
  if (day === undefined && hour === undefined) return null
  const offset = /^[zu]/.test(zone) ? '+00:00' : zone.replace(/(\d\d):?(\d\d)/, '$1:$2')
  const date = /^\d/.test(day ?? '') ? day : dateOf(nowMs, offset, day === 'yesterday')
  // `Date.parse` takes February 30 for a day in March.
  if (new Date(`${date}T00:00Z`).toJSON()?.slice(0, 10) !== date) return Number.NaN
  const hours = half ? (Number(hour) % 12) + (half === 'pm' ? 12 : 0) : Number(hour ?? 0)
  const clock = `${String(hours).padStart(2, '0')}:${minute}:${second}.${part.padEnd(3, '0').slice(0, 3)}`
  return Date.parse(`${date}T${clock}${offset}`)
}

/** Today or yesterday, as `2026-12-24`. @param offset such as `+01:00`; empty: the local zone */
function dateOf(nowMs: number, offset: string, isYesterday: boolean): string | undefined {
  const wallMs =
    offset === ''
      ? Date.parse(`${momentText(nowMs).slice(0, 10)}T12:00Z`)
      : nowMs - Date.parse(`1970-01-01T00:00${offset}`)
  return new Date(wallMs - (isYesterday ? 86_400_000 : 0)).toJSON()?.slice(0, 10)
}
