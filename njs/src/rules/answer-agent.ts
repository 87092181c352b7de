/** False if the agent has closed its connection, as it does when it stops. njs throws then, and nginx would log that. */
export function answerAgent(r: NginxHTTPRequest, answer: object): boolean {
  const body = JSON.stringify(answer)
  try {
    r.return(200, body)
    return true
  } catch {
    return false
  }
}
