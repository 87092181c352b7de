/** What gixy says about the configuration of all recipes, and why none of it is a fault. A new kind of finding fails the test. */
import type { GixyFinding } from '../../../../scripts/lib/gixy.ts'

/** By check. */
const EXPLAINED: Readonly<Record<string, string>> = {
  add_header_content_type:
    'The type of an error of the store is a variable, which default_type does not take.',
  add_header_redefinition: 'A location for streams has no cache, and so no X-Cache.',
  default_server_flag:
    'The first server is the default, so that the operator can still name another.',
  hash_without_default: 'The empty text is the default that these maps need.',
  hsts_header: 'HSTS binds browsers for months, so each site chooses it.',
  if_is_evil:
    'These blocks have only directives that nginx allows there, and the tests of sites run them.',
  low_keepalive_requests:
    'These upstream blocks must keep no connection, whatever the default of nginx is.',
  missing_resolver: 'The variable names an upstream block or an address.',
  regex_redos:
    'expressions.test.ts measures each expression with the longest input that reaches it.',
  return_bypasses_allow_deny:
    'These responses are redirects to HTTPS and errors, which reveal nothing.',
  try_files_is_evil_too:
    'With open_file_cache, a changed file would be served wrongly for a while.',
  unanchored_regex: 'The expression of each location begins with ^, and ends as its pattern says.',
  weak_ssl_tls:
    "Old clients need one cipher with CBC, a site with the defaults of 1.3 keeps nginx's ciphers, and the default server has no certificate.",
  worker_rlimit_nofile_vs_connections: 'The hard limit of the host caps the number of open files.',
}

/** For the checks `ssrf` and `http_splitting`, by variable. gixy takes any variable of njs for the visitor's text. */
const HARMLESS: readonly (readonly [variables: RegExp, why: string])[] = [
  [
    /^(?:raft_upstream|raft_to|raft_pool_pass|raft_min_index|raft_repeated|raft_scheme|rn_retry_to)$/,
    'Our own lines and scripts choose the value.',
  ],
  [
    /^rn_sent_url$/,
    'It begins with the slash of our own rewrite, and its expression admits no white space.',
  ],
  [/^http_x_raft_socket$/, 'Only the agent can reach the socket of this server.'],
  [
    /^(?:raft_reread_index|rn_first_host|rn_fwd_for|rn_pool_for|rn_appended|rn_trusted\d+s?)$/,
    'The value is from a request header, which has no line break.',
  ],
  [
    /^(?:uri|raft_gate|raft_path|raft_outcome|raft_pool_uri|rn_vu|rn_ax)$/,
    'It is the target of a rewrite within the server. nginx escapes that path when it passes it on.',
  ],
]

/** Without shared memory, the agent answers ACME challenges. The token has only characters that need no escape. */
const CHALLENGE_PASS = 'proxy_pass http://raft_local/.well-known/acme-challenge/$rn_acme;'

export function isExplained({ plugin, reason, config }: GixyFinding): boolean {
  if (plugin === 'proxy_pass_normalized')
    return config.match(/proxy_pass .*/g)?.every(line => line === CHALLENGE_PASS) ?? false
  if (plugin !== 'ssrf' && plugin !== 'http_splitting') return plugin in EXPLAINED
  const name = /"\$(\w+)"/.exec(reason)?.[1] ?? ''
  const isSentOn = /(?:_pass|_header|return) [^;]*\$\{?uri\b/.test(config)
  return !isSentOn && HARMLESS.some(([variables]) => variables.test(name))
}
