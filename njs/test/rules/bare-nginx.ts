/** An nginx with nothing but the scripts of rules and a compiled table of rows. It works with every supported njs. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import net from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import type { Test } from 'tap'
import { finish } from '../../../agent/src/lib/pure/work.ts'
import { RULE_KINDS } from '../../../agent/src/main/rule-kinds.ts'
import { findJsModule } from '../../../agent/src/nginx/nginx-binary.ts'
import { RuleSet } from '../../../agent/src/sites/changes/active/rule-set.ts'
import { kindNamed, parseId } from '../../../agent/src/sites/changes/plan/validation.ts'
import { print } from '../../../agent/src/sites/compiler/output/print.ts'
import { rowTable } from '../../../agent/src/sites/compiler/output/tables.ts'
import { NGINX } from '../../../agent/test/nginx-program.ts'
import { until } from '../../../scripts/lib/until.ts'

export type BareRule = readonly [kind: string, id: string, rule: object]

const SCRIPT = fileURLToPath(new URL('../../../build/njs/all.js', import.meta.url))
const EMPTY = ['behind', 'key', 'verdict', 'location', 'rule', 'cell', 'headers']

function tableOf(given: readonly BareRule[]): string {
  const rules = new RuleSet(RULE_KINDS)
  for (const [order, [kind, id, fields]] of given.entries()) {
    const json = (): object => ({ ...(kind !== 'purge' && { order }), ...fields })
    rules.put(`${kind}/${parseId(kindNamed(RULE_KINDS, kind), id)}`, { index: 1, json })
  }
  finish(rules.compile())
  if (rules.faults.size > 0) throw new Error(JSON.stringify([...rules.faults.values()]))
  const rows = RULE_KINDS.flatMap(kind => [...rules.rowsOf(kind).rows])
  return print(rowTable('raft_row', 'rn_r', rows))
}

function configuration(root: string, rules: readonly BareRule[]): string {
  const module = findJsModule(NGINX)
  const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi']
  return `${module === null ? '' : `load_module ${module};`}
    daemon off; master_process off; pid ${root}/pid; error_log ${root}/log; events {}
    http {
      access_log off; ${temporary.map(name => `${name}_temp_path ${root};`).join(' ')}
      ${process.env.GATEWAY_TEST_ENGINE === 'qjs' ? 'js_engine qjs;' : ''}
      js_import site from ${SCRIPT};
      ${EMPTY.map(name => `js_var $raft_${name};`).join(' ')}
      js_var $rn_id; js_var $rn_ax; js_var $raft_part 0; js_var $raft_built 1; js_var $raft_native header,redirect;
      js_var $raft_scheme $http_x_scheme; js_var $raft_authority $http_host; js_var $raft_port $http_x_port;
      js_set $steps site.more.steps.all; js_set $generation site.more.variables.generation;
      ${tableOf(rules)}
      server {
        listen unix:${root}/socket;
        rewrite ^/rewritten/(.*) /$1;
        rewrite ^/front$ /index.php?path=front;
        return 200 "$steps$raft_location|$generation";
      }
    }`
}

export async function startBareNginx(t: Test, rules: readonly BareRule[]) {
  const root = mkdtempSync(join(tmpdir(), 'patterns-'))
  writeFileSync(`${root}/nginx.conf`, configuration(root, rules))
  const nginx = spawn(NGINX, ['-p', root, '-e', `${root}/log`, '-c', `${root}/nginx.conf`])
  const exited = once(nginx, 'exit')
  t.teardown(async () => {
    nginx.kill()
    await exited
    rmSync(root, { recursive: true })
  })
  const log = (): string => readFileSync(`${root}/log`, 'utf8')
  await until('nginx listens', () => {
    if (nginx.exitCode !== null) throw new Error(log())
    return existsSync(`${root}/pid`) && readFileSync(`${root}/pid`, 'utf8') !== ''
  })
  /** @param url a character stands for a byte */
  async function get(url: string) {
    const [, scheme, host, port, target] = /^(\w+):\/\/([^/:]+)(:\d+)?(.*)$/s.exec(url) ?? []
    const number = port?.slice(1) ?? (scheme === 'http' ? 80 : 443)
    const socket = net.connect(`${root}/socket`)
    const headers = `Host: ${host}${port ?? ''}\r\nX-Scheme: ${scheme}\r\nX-Port: ${number}`
    socket.write(`GET ${target} HTTP/1.0\r\n${headers}\r\n\r\n`, 'latin1')
    const [head = '', body = ''] = (await text(socket)).split('\r\n\r\n')
    const [, location = body, generation = ''] = /^(.*)\|(\d+)\./s.exec(body) ?? []
    return { location, generation: Number(generation), header: /^X-Rule: (.*)/m.exec(head)?.[1] }
  }
  return { get, log, pid: nginx.pid }
}
