/** The files in each site's directory, and the paths that visitors ask for. */
import { existsSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { gzipSync } from 'node:zlib'

/** As they are in a URL. */
const FILES =
  `index.html 404.html a.css a.js a.mjs a.json a.svg a.png a.woff2 a.wasm a.mp4 a.txt a.tar.gz A.CSS readme page.html
  a%20b.txt a+b.txt %C3%A9.txt a%25b.txt a%3Fb.txt a;b.txt docs/index.html docs/a.css bare/a.txt .env .git/config .well-known/a.txt
  setup.py run.sh a.php.bak a.phtml index.php app.php info.php admin/index.php admin/users.php wp-admin/index.php lib/db.php
  uploads/a.jpg uploads/a.php app/index.html app/a.css app/index.php`.split(/\s+/)

export const FILE_TARGETS: readonly string[] = [
  ...FILES,
  ...`docs docs/ docs?a=b bare bare/ admin admin/ page none none.css none.php none/ a.css/ a.css?v=1 docs//a.css docs/../a.css
    docs%2Fa.css link.css linked/a.css info.php/a%20b/c.php info.php?a=%20b uploads/a.jpg/b.php INFO.PHP 2027/hello?a=b`.split(
    /\s+/,
  ),
].map(name => `/${name}`)

/** @param script the content of PHP files @param further names beside the usual ones */
export function fillDirectory(
  directory: string,
  script: string,
  further: readonly string[] = [],
): void {
  for (const name of [...FILES.map(decodeURIComponent), ...further]) {
    const file = join(directory, name)
    mkdirSync(dirname(file), { recursive: true })
    // The content tells which file was served, and is long enough to be compressed.
    writeFileSync(file, name.endsWith('.php') ? script : `${file}\n`.repeat(40))
  }
  writeFileSync(join(directory, 'a.js.gz'), gzipSync('compressed beforehand'))
  if (existsSync(join(directory, 'linked'))) return
  symlinkSync('a.css', join(directory, 'link.css'))
  symlinkSync('docs', join(directory, 'linked'))
}
