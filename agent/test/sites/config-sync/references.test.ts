// tier: rest

/** Which files a directive refers to. host-files.test.ts has a real nginx. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import t from 'tap'
import { temporaryFolder } from '../../../../njs/test/gateway/mock-cluster.ts'
import { directivesIn } from '../../../src/nginx/config/file-arguments.ts'
import { parseDirectives } from '../../../src/nginx/config/syntax.ts'
import { ReferenceFinder } from '../../../src/sites/config-sync/cli/references.ts'

const root = temporaryFolder(t)
const FILES = {
  'n/f': '',
  'p/f': '',
  'n/ssl/a.crt': '',
  'n/ssl/b.crt': '',
  'n/js/main.js': `import {a,\n b} from "./lib/a.js"; import fs from 'fs'; fs.readFileSync('${root}/n/f')`,
  'n/js/lib/a.js': "import b from'b.js'; import main from 'main.js'",
  'n/js/b.js': '',
  'n/lua/x/y.lua': '',
  'p/main.lua': `local m = require "app.m"; dofile("${root}/p/f")`,
  'p/lib/app/m.lua': "pcall(require, 'n')",
  'p/lib/n.lua': '',
  'p/a.xsl': '<xsl:import href="b.xsl"/>',
  'p/b.xsl': '',
  'n/waf/main.conf': '# Include ../f\nInclude rules/*.conf',
  'n/waf/rules/a.conf': 'SecRule ARGS "@pmFromFile words.data" "id:1"',
  'n/waf/rules/words.data': '',
}
for (const [name, text] of Object.entries(FILES)) {
  mkdirSync(dirname(join(root, name)), { recursive: true })
  writeFileSync(join(root, name), text)
}

const IN_FOLDER = `auth_basic_user_file ssl_certificate ssl_certificate_key ssl_client_certificate ssl_trusted_certificate ssl_crl
  ssl_dhparam ssl_password_file ssl_stapling_file ssl_ech_file ssl_session_ticket_key proxy_ssl_certificate grpc_ssl_crl
  uwsgi_ssl_password_file lua_ssl_trusted_certificate js_fetch_trusted_certificate js_preload_object quic_host_key auth_jwt_key_file`
const IN_PREFIX = `content_by_lua_file ssl_certificate_by_lua_file init_by_lua_file xml_entities xslt_stylesheet perl_require
  geoip_country modsecurity_rules_file`
const LUA_PATH = 'lua_package_path "$prefix/lib/?.lua;;";'
const BOTH = 'n/ssl/a.crt n/ssl/b.crt'

/** `@` stands for the root, `n` is nginx's folder, and `p` its prefix. A `?` is a file that cannot be told. */
const CASES: readonly (readonly [configuration: string, files: string])[] = [
  ...IN_FOLDER.split(/\s+/).map(name => [`${name} f;`, 'n/f'] as const),
  ...IN_PREFIX.split(/\s+/).map(name => [`${name} f;`, 'p/f'] as const),
  ['ssl_conf_command ChainCAFile f; ssl_conf_command Options f;', 'n/f'],
  ['ssl_conf_command VerifyCAPath ssl;', BOTH],
  ['geoip_city @/n/f utf8;', 'n/f'],
  ['geoip2 @/n/f { $code country iso_code; }', 'n/f'],
  ['js_path js; js_import m from main.js;', 'n/f n/js/b.js n/js/lib/a.js n/js/main.js'],
  [`${LUA_PATH} set_by_lua_file $a main.lua f;`, 'p/f p/lib/app/m.lua p/lib/n.lua p/main.lua'],
  [`${LUA_PATH} init_by_lua_block { t = {require("n")} }`, 'p/lib/n.lua'],
  [`${LUA_PATH} access_by_lua 'require "n"';`, 'p/lib/n.lua'],
  ['lua_package_path "@/n/lua/?.lua";', 'n/lua/x/y.lua'],
  ['xslt_stylesheet a.xsl p=1;', 'p/a.xsl p/b.xsl'],
  [
    'modsecurity_rules_file @/n/waf/main.conf;',
    'n/waf/main.conf n/waf/rules/a.conf n/waf/rules/words.data',
  ],
  ['map $host $c { hostnames; a ssl/a.crt; default @/n/ssl/b.crt; } ssl_certificate $c;', BOTH],
  ['map $host $C { default a; } geo $d { default ssl/$c; } ssl_certificate $d.crt;', 'n/ssl/a.crt'],
  ['map $host $c { ~(.+) ssl/$1.crt; } proxy_ssl_certificate $c;', BOTH],
  ['ssl_certificate ssl/$ssl_server_name.crt;', BOTH],
  ['set $a f; set $a $a; auth_basic_user_file $a;', 'n/f'],
  ['js_set $c m.choose; ssl_certificate $c;', '?'],
  ['ssl_certificate data:$c; ssl_certificate_key engine:a:b; auth_basic_user_file off;', ''],
  ['map $a $b { ssl_certificate f; } root @/n/ssl; load_module @/n/f; access_log @/n/f;', ''],
]

t.test('the files that belong to the configuration', async t => {
  for (const [text, expected] of CASES) {
    const main = parseDirectives(text.replaceAll('@', root))
    const finder = new ReferenceFinder(main, { folder: join(root, 'n'), prefix: join(root, 'p') })
    const found = directivesIn(main)
      .flatMap(directive => finder.referencesOf(directive) ?? [])
      .filter(({ role }) => role === 'reads')
      .flatMap(({ paths, imports = [], isUnknown }) =>
        isUnknown ? '?' : [...paths, ...imports].map(path => relative(root, path)),
      )
    t.equal(found.sort().join(' '), expected, text)
  }
})
