import crypto from 'crypto'
import kv from 'raft-kv.js'

/** Status to refuse the request with, or '' to allow it. 503 while this nginx has no copy of the store yet. */
function refusal(r) {
  const denied = kv.get(`deny/${r.variables.remote_addr}`) !== undefined
  const named = client(r) !== ''
  // The copy may have been discarded since access.conf waited for it.
  if (kv.index() === 0) return '503'
  if (denied) return '403'
  return named ? '' : '401'
}

/** Name of the client that the API key belongs to, or '' if the key is missing or unknown. */
function client(r) {
  const key = r.headersIn['X-Api-Key']
  if (!key) return ''
  const hash = crypto.createHash('sha256').update(key).digest('hex')
  const found = kv.json(`api-key/${hash}`)
  return found && /^[a-z0-9-]+$/.test(found.client) ? found.client : ''
}

export default { refusal, client }
