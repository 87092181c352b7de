/** Answers a read of Consul's `/v1/kv/<key>` from a cached row. The body must equal the agent's byte for byte. */

/** Everything but the value. Numbers are kept as text, because flags have 64 bits. */
export interface RowMetadata {
  readonly modifyIndex: string
  readonly createIndex: string
  readonly lockIndex: string
  readonly flags: string
  /** id of the session that holds the key's lock, or '' */
  readonly session: string
  /** '' if the writer gave none */
  readonly contentType: string
}

/** `X-Consul-KnownLeader` is true if the leader was heard from within this time, ms. */
const KNOWN_LEADER_MS = 2000

/**
 * Reads the metadata between the row's first character and its first line end:
 * `modifyIndex,createIndex,lockIndex,flags,session,contentType`. Empty and missing fields have their usual value.
 * Returns null if the row has no metadata: then the agent has to answer.
 */
export function metadataOf(row: string): RowMetadata | null {
  const text = row.slice(1, row.indexOf('\n'))
  if (text === '') return null
  const fields = text.split(',')
  const modifyIndex = fields[0] as string
  return {
    modifyIndex: modifyIndex,
    createIndex: fields[1] || modifyIndex,
    lockIndex: fields[2] || '0',
    flags: fields[3] || '0',
    session: fields[4] || '',
    contentType: fields.slice(5).join(','),
  }
}

/** The row as a JSON object. An empty value is `null`, as in Consul. */
export function rowJson(key: string, row: string, metadata: RowMetadata): string {
  const payload = payloadOf(row)
  const base64 = isText(row) ? Buffer.from(payload).toString('base64') : payload
  const value = payload === '' ? 'null' : `"${base64}"`
  const holder = metadata.session === '' ? '' : `,"Session":${JSON.stringify(metadata.session)}`
  const name = `"LockIndex":${metadata.lockIndex},"Key":${JSON.stringify(key)},"Flags":${metadata.flags}`
  const indexes = `"CreateIndex":${metadata.createIndex},"ModifyIndex":${metadata.modifyIndex}`
  return `{${name},"Value":${value}${holder},${indexes}}`
}

/** The value as it was written, for `?raw`. */
export function rawValue(row: string): string | Buffer {
  const payload = payloadOf(row)
  return isText(row) ? payload : Buffer.from(payload, 'base64')
}

/** nginx's `r.headersOut`, or a plain object in tests. */
interface Headers {
  ETag?: string
  [name: string]: string | string[] | undefined
}

/** @param ageMs upper bound for the age of the cached state */
export function setKvHeaders(out: Headers, metadata: RowMetadata, ageMs: number): void {
  out['Cache-Control'] = 'no-store'
  out.ETag = `"${metadata.modifyIndex}"`
  out['X-Consul-Index'] = metadata.modifyIndex
  out['X-Consul-KnownLeader'] = String(ageMs < KNOWN_LEADER_MS)
  out['X-Consul-LastContact'] = String(ageMs)
}

/**
 * The two security headers keep browsers from running a value as a page or script, whatever content type it was given.
 */
export function setRawHeaders(out: Headers, metadata: RowMetadata): void {
  out['Content-Type'] = metadata.contentType || 'application/octet-stream'
  out['X-Content-Type-Options'] = 'nosniff'
  out['Content-Security-Policy'] = 'sandbox'
}

function isText(row: string): boolean {
  return row.charAt(0) === 'u'
}

function payloadOf(row: string): string {
  return row.slice(row.indexOf('\n') + 1)
}
