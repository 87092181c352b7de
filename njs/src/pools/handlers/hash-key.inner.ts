/** What a pool or a canary hashes. Bytes, since engines differ in how they decode them. Null if the request lacks it. */
export default function (r: NginxHTTPRequest, variable: string): Buffer | null {
  const key = r.rawVariables[variable]
  if (!key || key.length === 0) return null
  const query = variable === 'request_uri' ? key.indexOf('?') : -1
  return query < 0 ? key : key.subarray(0, query)
}
