const TIMESTAMP =
  /^(\d{4}-\d\d-\d\d)(?:(?:T| +)(\d\d?):(\d\d)(:\d\d(?:\.\d+)?)?(?: *(?:Z|UTC|([+-])(\d\d?)(?::?(\d\d))?))?)?$/i

/**
 * Gives a time as people and YAML write it, such as `2027-03-01 12:00 +01`, the form of RFC 3339. As in YAML, it is UTC unless it
 * names an offset. Other text is returned as it is.
 */
export function normalTimestamp(text: string): string {
  const parts = TIMESTAMP.exec(text)
  if (parts === null) return text
  const [, date, hours = '0', minutes = '00', seconds = ':00', sign, offset = '', rest = '00'] =
    parts
  const zone = sign === undefined ? 'Z' : `${sign}${offset.padStart(2, '0')}:${rest}`
  return `${date}T${hours.padStart(2, '0')}:${minutes}${seconds}${zone}`
}
