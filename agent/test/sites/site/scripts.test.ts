// tier: rest

/** Which names count as script source. served.process.ts asks nginx. */
import t from 'tap'
import { isHiddenScript } from '../../../src/sites/model/sites/scripts.ts'

const SCRIPTS = `a.php A.PHP a.php5 a.php74 a.phps a.phtml a.pht a.phar a.inc a.inc.php a.html.php a.blade.php
  a.php.bak a.php~ a.php. a.php.txt a.php.gz a.php_old a.php-dist a.phpbak a.php.2026-01-01 #a.php# a.psgi
  a.py.gz a.pyo a.php.html.bak a.asp a.aspx a.ashx a.cshtml a.jsp a.jspx a.cfm a.html.erb a.cgi a.fcgi a.wsgi
  a.py a.pyc a.rb a.pl a.pm a.py~ a.py.bak a.rb.orig.1
  shop.pl.zip Acme.Inc.zip a.php-1.2.tar.gz a.py-1.zip a.py-2026.01.31.tar.gz a.py-31.01.2026.zip a.py-0.62
  a.py-0.62.gz a.py.yml a.py.rpmsave`
const OTHERS = `index.html php php/a.txt a.php.html mode.php.min.js a.php.png Acme.Inc.pdf acme.inc/ a.include
  a.aspect a.pls manual.pl.txt strings.pl.json shop.pl/ a.py.html install.sh a.js a.tar.gz
  old.php/index.html Acme.Inc.2024.xlsx grammar.php.wasm grammar.php.json Learn.PHP.mp4
  index.pl.html jquery.inc.js film.pl.vtt messages.pl.po sitemap.pl.xml.gz app.pl-PL.js a.py3-none.whl a.rbs
  web.py-0.62.tar.gz chat.py-2.3.0rc1.zip CGI.pm-4.01.tgz chat.py-2.3-py3-none-any.whl http.rb-1.0.gem
  shop.pl-2026.csv messages.pl.yml meeting.3.15.PM.mov Acme.Inc.xls`

t.test('scripts and their backups are hidden, and similar names are not', async t => {
  const hidden = (names: string, place = {}) =>
    names.split(/\s+/).filter(name => isHiddenScript(`/sub/${name}`, place))
  t.strictSame(hidden(SCRIPTS), SCRIPTS.split(/\s+/))
  t.strictSame(hidden(OTHERS), [])
  t.strictSame(hidden(SCRIPTS, { serveScripts: true }), [])
})

const EXTENSIONS = `php php8 phtml phar inc asp aspx ashx cshtml jsp cfm erb cgi fcgi wsgi psgi
  py pyc pyo pyw rb pl pm`.split(/\s+/)
const SUFFIXES = [
  ...`~ # ,v .1 -old _bak .local .dpkg-old .ucf-dist .rpmsave .~1~ .bak.2.old.3.orig .tar.gz .zip .
    .html.bak .txt~ :Zone.Identifier .é`.split(/\s+/),
  '',
  ' copy',
  ' (2)',
  '.js\n',
  `.${'x'.repeat(240)}`,
]

t.test('each kind of script is hidden with any further suffix, in any case', async t => {
  const names = EXTENSIONS.flatMap(extension => SUFFIXES.map(suffix => `/a.${extension}${suffix}`))
  const served = [...names, ...names.map(name => name.toUpperCase()), '/a.py.txt', '/a.rb.txt']
  t.strictSame(
    served.filter(name => !isHiddenScript(name, {})),
    [],
  )
})
