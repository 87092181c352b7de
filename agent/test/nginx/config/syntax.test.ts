/** What needs no nginx, or one with the Lua module. layouts.process.ts compares with a real nginx. */
import t from 'tap'
import { filesOfDump, withoutPastedHeadings } from '../../../src/nginx/config/dump.ts'
import { parseDirectives } from '../../../src/nginx/config/syntax.ts'

t.test('a Lua block ends where lua-nginx-module ends it', async t => {
  for (const code of [
    'ngx.say(cjson.encode({ok=true}))',
    'if #t > 0 then x = {} end',
    'x = "}" y = \'{\' z = "\\"}"',
    'x = [[ } ]] y = [==[ ]] } ]==]',
    "-- it's }\n",
    '--[[ }\n ]] x = {}',
    '---[[ }\n',
    'server { include a; }',
  ]) {
    const [server, next] = parseDirectives(`server { set_by_lua_block $a {${code}} root /; } next;`)
    const inside = server?.block?.map(({ name, block, lua }) => [name, block, lua])
    const expected = [
      ['set_by_lua_block', [], code],
      ['root', null, undefined],
    ]
    t.strictSame([inside, next?.name], [expected, 'next'], code)
  }
})

t.test('a pasted heading begins no file in the dump of another host', async t => {
  const heading = (name: string) => `# configuration file /n/${name}:\n`
  for (const site of [
    `${heading('conf.d/a.conf')}server {}\n`,
    `${heading('conf.d/old.conf')}server {}\n`,
    `server {}\n\n${heading('nginx.conf')}server {}\n`,
    `server {}\n\n${heading('sites-enabled/shop')}server {}\n`,
    `server {\n\n${heading('conf.d/b.conf')}}\n`,
    `add_header A "\n${heading('conf.d/b.conf')}";\n`,
  ]) {
    const files = [
      ['nginx.conf', 'http { include conf.d/*.conf; }\n'],
      ['conf.d/a.conf', site],
      ['conf.d/b.conf', ''],
      ['conf.d/c.conf', 'server {}'],
    ] as const
    const dump = files.map(([name, text]) => `${heading(name)}${text}\n`).join('')
    t.strictSame(
      [...filesOfDump(withoutPastedHeadings(dump))].map(([path, text]) => [path, text.length]),
      files.map(([name, text]) => [`/n/${name}`, text.length + 1]),
      site,
    )
  }
})
