/** A gateway of 1.3 reports the names and the paths of a site separately, and no sample of whole requests. */

type Ranking = readonly { readonly text: string; readonly requests: number }[]

/** Returns GET requests for each path under the busiest name, and for the home page under each other name. */
export function requestsOfRankings(names: Ranking, paths: Ranking) {
  const [busiest, ...others] = names
  if (busiest === undefined) return []
  const share = busiest.requests / names.reduce((sum, { requests }) => sum + requests, 0)
  return [
    ...paths.map(each => ({
      name: busiest.text,
      path: each.text,
      requests: share * each.requests,
    })),
    ...others.map(each => ({ name: each.text, path: '/', requests: each.requests })),
  ].map(request => ({ ...request, method: 'GET', client: '', bodyBytes: 0 }))
}
