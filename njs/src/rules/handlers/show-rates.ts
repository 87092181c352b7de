/** Adds the headers about rate limits that a machine has given as the access service. `add_header` could add only fixed names. */
export default function showRates(r: NginxHTTPRequest): string {
  const headers = JSON.parse(r.variables.rn_auth_rates as string) as [string, string][]
  headers.forEach(header => {
    r.headersOut[header[0]] = header[1]
  })
  return ''
}
