/** With `proxy_request_buffering off`, nginx forgets a body while it sends it. */
export default function (r: NginxHTTPRequest): boolean {
  const length = r.variables.content_length
  if (!length) {
    // In HTTP/2 no header announces a body of unknown length.
    if (r.httpVersion.startsWith('1')) return !r.variables.http_transfer_encoding
    return !/^(?:POST|PUT|PATCH)$/.test(r.method)
  }
  if (r.variables.request_body_file) return true
  return (r.rawVariables.request_body?.length ?? 0) === Number(length)
}
