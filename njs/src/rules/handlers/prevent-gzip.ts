/** The types of render/compression.ts, and a few more. */
const TEXT = /^(?:text\/(?!event-stream)|application\/(?:javascript|json|xml|wasm)|image\/svg)/i

/** For a response with `no-transform`. nginx compresses no response that names an encoding. Returns the value for `expires`. */
export default function preventGzip(r: NginxHTTPRequest): string {
  const headers = r.headersOut
  const acceptsGzip = /gzip/i.test(r.headersIn['Accept-Encoding'] ?? '')
  if (acceptsGzip && !headers['Content-Encoding'] && TEXT.test(headers['Content-Type'] ?? ''))
    headers['Content-Encoding'] = 'identity'
  return 'off'
}
