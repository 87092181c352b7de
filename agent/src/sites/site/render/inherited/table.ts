/**
 * A site's `server` block inherits the operator's `http {}` or `stream {}`. This table has every
 * directive of nginx that it can inherit, and some of popular modules. Each gets one treatment:
 *
 *     harmless   it only tunes nginx, concerns a module that sites do not use, or does for a site
 *                what it does for the operator's own servers
 *     replaced   the other files of render/ write the site's own value, or adapt the site to it
 *     reset      a site relies on nginx's default, and writes it if the operator has another value
 *     named      it stays in effect, because it may be intended, and `rules check` says what it does
 *
 * `*_` stands for the modules that reach backends, and a final `*` for any rest of a name.
 * treatments.ts applies the table.
 */
import type { Site } from '../../../model/sites/site.ts'

/** A rendered site. `has` says whether its `server` block has a directive, at any depth. */
export interface Heir {
  readonly site: Site
  has(name: string): boolean
}

export interface Named {
  readonly kind: 'named'
  /** Continues a sentence that begins with the operator's line. */
  readonly problem: string
  /** For the arguments, with spaces between them. Default: any but `off`. */
  readonly values?: RegExp
  /** Default: all sites; for a directive such as `grpc_bind`, those that use its module. */
  readonly concerns?: (heir: Heir) => boolean
  /** The line neither exposes nor breaks a site, so strict mode accepts it. */
  readonly isAdvisory?: true
}

export type Treatment =
  | { readonly kind: 'harmless' | 'replaced' }
  | { readonly kind: 'reset'; readonly value: string; readonly by: string | undefined }
  | Named

type Row = readonly [names: string, ...treatments: Treatment[]]

const HARMLESS: Treatment = { kind: 'harmless' }
const REPLACED: Treatment = { kind: 'replaced' }

/** @param by the directive that takes the value, if it is not the inherited one */
function reset(value: string, by?: string): Treatment {
  return { kind: 'reset', value, by }
}

function named(problem: string, conditions: Omit<Named, 'kind' | 'problem'> = {}): Named {
  return { kind: 'named', problem, ...conditions }
}

const hasTls = ({ site }: Heir): boolean => site.tls !== 'off'
const servesFiles = ({ site }: Heir): boolean =>
  [site, ...(site.paths ?? [])].some(({ directory }) => directory !== undefined)
const hasBackends = ({ has }: Heir): boolean =>
  ['proxy_pass', 'fastcgi_pass', 'uwsgi_pass'].some(has)
const listsAddresses = ({ has }: Heir): boolean => has('allow') || has('deny')

const ALLOWS_CACHING = named("lets caches store the private responses of sites' backends", {
  values: /(?:^|\s)cache-control[: ](?!.*(?:private|no-store)).*(?:public|max-?age=0*[1-9]|\$)/i,
  concerns: hasBackends,
})

/** These directives mean the same in both blocks. */
const COMMON: readonly Row[] = [
  [
    'deny',
    named('does not apply to sites with --allow or --deny', { concerns: listsAddresses }),
    named('also shuts visitors out of the sites that have no --allow or --deny', {
      values: /^all$/,
      concerns: heir => !listsAddresses(heir),
    }),
  ],
  ['*_bind', named('also applies to sites, but not to their health checks', { isAdvisory: true })],
  [
    'ssl_verify_client',
    named('makes the visitors of sites send a client certificate', {
      values: /^on$/,
      concerns: heir => hasTls(heir) && !heir.has('ssl_verify_client'),
    }),
  ],
  ['ssl_reject_handshake', reset('off')],
  // The file is the response for the operator's certificate, and browsers refuse it with another.
  ['ssl_stapling_file', reset('off', 'ssl_stapling')],
  ['ssl_certificate ssl_certificate_key ssl_protocols ssl_ciphers access_log', REPLACED],
  [
    `allow error_log open_log_file_cache resolver resolver_timeout tcp_nodelay limit_conn_log_level
    ssl_certificate_cache ssl_certificate_compression ssl_conf_command ssl_dhparam ssl_ecdh_curve
    ssl_ech_file ssl_password_file ssl_prefer_server_ciphers ssl_session_* ssl_ocsp_* ssl_stapling
    ssl_stapling_responder ssl_stapling_verify *_socket_keepalive *_socket_rcvbuf *_socket_sndbuf`,
    HARMLESS,
  ],
]

export const IN_HTTP: readonly Row[] = [
  ...COMMON,

  // Who gets in.
  ['auth_basic', named('makes sites ask for a password too, except those with users of their own')],
  [
    'ssl_crl ssl_ocsp',
    named('also applies to --client-ca, and refuses the certificates that it does not cover', {
      concerns: ({ has }) => has('ssl_client_certificate'),
    }),
  ],
  [
    'ssl_early_data',
    named('lets an attacker replay requests to sites, which send their backends no Early-Data', {
      concerns: hasTls,
    }),
  ],
  [
    'set_real_ip_from',
    named('lets the visitors of sites choose their address', { values: /\/0$/ }),
  ],

  // nginx looks for these URIs in the site, and not in the operator's server.
  [
    'auth_request mirror post_action add_before_body add_after_body',
    named('makes nginx ask each site for that URI', { values: /^[/@$]/ }),
  ],
  ['error_page', named('makes nginx look for that page in each site', { values: / [/@$]\S*$/ })],

  // Responses. treatments.ts keeps `expires` away from private responses.
  [
    'expires',
    named(
      "replaces the Cache-Control of sites' backends, unless it has private, no-store or no-cache",
      {
        values: /^(?!off$|epoch$|-|0\w?$)/,
        isAdvisory: true,
        concerns: hasBackends,
      },
    ),
  ],
  [
    'add_header',
    ALLOWS_CACHING,
    named('has a variable, so it does not apply to sites that add headers of their own', {
      values: /\$/,
      concerns: ({ has }) => has('add_header'),
    }),
  ],
  ['more_set_headers', ALLOWS_CACHING],
  ['add_header_inherit', reset('on')],
  [
    '*_hide_header',
    named("removes that header from the responses of sites' backends", {
      values: /^(?:set-cookie|cache-control|vary|location|www-authenticate|content-\w+)$/i,
    }),
  ],
  ['ssi', named("makes nginx run commands in the pages of sites, also in users' text")],
  [
    'sub_filter source_charset override_charset pagespeed',
    named('changes the pages of sites too', { isAdvisory: true }),
  ],
  ['fastcgi_catch_stderr', named('turns the responses of PHP sites into 502')],
  ['slice', reset('0')],
  ['*_cache *_store *_intercept_errors', reset('off')],

  // Requests to backends.
  ['*_pass_request_headers *_pass_request_body', reset('on')],
  // An idle connection would occupy a worker of php-fpm.
  ['fastcgi_keep_conn', reset('off')],
  [
    'proxy_method proxy_set_body uwsgi_modifier1 uwsgi_modifier2 uwsgi_string',
    named("changes the requests to sites' backends", { values: /^(?!0$)/ }),
  ],
  [
    'grpc_next_upstream',
    named('lets nginx repeat the calls of gRPC sites', { values: /non_idempotent/ }),
  ],
  [
    'proxy_ssl_certificate grpc_ssl_certificate',
    named("makes nginx identify itself to any site's backends with that certificate"),
  ],
  ['proxy_ssl_crl grpc_ssl_crl', named('refuses the TLS backends of sites that it does not cover')],
  ['passenger_enabled', named('hands the directories of sites to Passenger')],

  // Files.
  ['dav_methods', reset('off')],
  [
    'autoindex fancyindex dav_ext_methods',
    named('shows visitors the names of files, also in sites without --listing', {
      concerns: servesFiles,
    }),
  ],
  [
    'gzip_static',
    named('sends the .gz files of sites to clients that cannot read them', {
      values: /^always$/,
      concerns: servesFiles,
    }),
  ],
  [
    'disable_symlinks',
    named('applies to sites with --follow-links, and to no others', { concerns: servesFiles }),
  ],
  [
    'client_body_in_file_only',
    named('keeps the body of every request to a site on disk', { values: /^on$/ }),
  ],

  [
    `absolute_redirect root index types client_max_body_size satisfy merge_slashes
    ignore_invalid_headers underscores_in_headers large_client_header_buffers http2 http3
    open_file_cache open_file_cache_valid open_file_cache_errors
    gzip gzip_min_length gzip_proxied gzip_types gzip_vary
    limit_conn limit_conn_dry_run limit_conn_status
    ssl_client_certificate ssl_trusted_certificate ssl_verify_depth proxy_http_version
    *_buffering *_request_buffering *_buffer_size *_buffers *_busy_buffers_size
    *_max_temp_file_size *_temp_file_write_size *_connect_timeout *_read_timeout *_send_timeout
    *_next_upstream *_next_upstream_tries *_next_upstream_timeout *_set_header *_param
    *_cache_key *_cache_valid *_cache_methods *_cache_revalidate *_cache_convert_head *_no_cache
    *_ignore_headers *_ssl_name *_ssl_server_name *_ssl_verify *_ssl_verify_depth
    *_ssl_trusted_certificate`,
    REPLACED,
  ],
  [
    `add_trailer add_trailer_inherit addition_types aio aio_write ancient_browser* modern_browser*
    auth_basic_user_file auth_delay auth_request_set autoindex_* brotli* charset charset_types
    chunked_transfer_encoding client_body_* client_header_* connection_pool_size
    create_full_put_path dav_access default_type degrade directio* early_hints etag gunzip* gzip_*
    http2_* http3_* if_modified_since image_filter_* keepalive_* limit_rate* limit_req* lingering_*
    log_not_found log_subrequest max_headers max_ranges memcached_* min_delete_depth
    mirror_request_body mp4_* msie_* open_file_cache_* output_buffers port_in_redirect postpone_*
    quic_* read_ahead real_ip_* recursive_error_pages request_pool_size reset_timedout_connection
    rewrite_log scgi_* secure_link* send_lowat send_timeout sendfile* server_name_in_redirect
    server_tokens ssi_* ssl_buffer_size sub_filter_* subrequest_output_buffer_size tcp_nopush tunnel_*
    types_hash_* uninitialized_variable_warn userid* xml_* xslt_*
    fastcgi_index fastcgi_split_path_info proxy_cookie_* proxy_headers_hash_* proxy_pass_trailers
    proxy_redirect *_cache_* *_force_ranges *_ignore_client_abort *_limit_rate *_pass_header
    *_send_lowat *_ssl_* *_store_access *_temp_path`,
    HARMLESS,
  ],
]

export const IN_STREAM: readonly Row[] = [
  ...COMMON,
  // These change what a site's clients or backends have to send.
  ['proxy_protocol proxy_ssl ssl_preread', reset('off')],
  [
    'ssl_alpn',
    named('refuses the clients of sites that name another protocol', { concerns: hasTls }),
  ],
  [
    'proxy_requests',
    named('also ends the sessions of UDP sites', {
      concerns: ({ site }) => site.udp !== undefined,
    }),
  ],
  [
    'proxy_responses',
    named('also ends the sessions of UDP sites', {
      concerns: ({ site, has }) => site.udp !== undefined && !has('proxy_responses'),
    }),
  ],
  ['proxy_next_upstream', named('keeps sites from trying a second backend', { values: /^off$/ })],
  [
    'limit_conn',
    named('does not apply to sites, which have limits of their own', {
      concerns: ({ has }) => has('limit_conn'),
    }),
  ],
  ['limit_conn_dry_run', named('lifts the connection limits of sites too')],
  ['js_access js_preread js_filter', named('runs for the connections of sites too')],
  ['proxy_connect_timeout proxy_timeout proxy_half_close proxy_next_upstream_tries', REPLACED],
  [
    `preread_* proxy_buffer_size proxy_download_rate proxy_upload_rate proxy_downstream_buffer
    proxy_upstream_buffer proxy_next_upstream_timeout proxy_protocol_timeout proxy_ssl_*
    set_real_ip_from ssl_client_certificate ssl_crl ssl_handshake_timeout ssl_ocsp
    ssl_trusted_certificate ssl_verify_depth`,
    HARMLESS,
  ],
]
