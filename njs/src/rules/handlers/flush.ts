/** njs keeps a copy of each filtered part until the request ends, so the filter ends after this many bytes. */
const BYTES_MAX = 256 * 1024
/** What a part counts beside its length, which limits the filter to 4,096 parts. */
const BYTES_PER_PART = 64

/** A body filter that flushes each part of a buffered response, so that neither gzip nor TLS waits for more. */
export default function flush(r: NginxHTTPRequest, part: Buffer, flags: { last: boolean }): void {
  r.sendBuffer(part, { last: flags.last, flush: !flags.last })
  const bytes = Number(r.variables.rn_flushed) + part.length + BYTES_PER_PART
  if (bytes > BYTES_MAX) r.done()
  else r.variables.rn_flushed = String(bytes)
}
