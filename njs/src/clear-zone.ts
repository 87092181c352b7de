/** Declared here, because the agent's tests import this file without the types of njs. */
declare const njs: { readonly version_number: number }

/** The part of nginx's shared dict that `clearZone` uses. */
export interface ClearableZone {
  clear(): void
  delete(key: string): boolean
  keys(countMax: number): string[]
}

/** Bounds the time for which one call blocks its worker. */
const DELETES_MAX = 1000

/**
 * Use this in place of `clear()`, which is faulty for zones without `timeout=`: up to njs 0.8.2 it does nothing, and in 0.8.3
 * it leaves an empty zone locked. With these versions one call deletes at most `DELETES_MAX` items.
 * @returns false if items may be left
 */
export function clearZone(zone: ClearableZone): boolean {
  if (njs.version_number >= 0x804) {
    zone.clear()
    return true
  }
  const keys = zone.keys(DELETES_MAX)
  for (let at = 0; at < keys.length; at++) zone.delete(keys[at] as string)
  return keys.length < DELETES_MAX
}
