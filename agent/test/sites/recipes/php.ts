/** php-fpm and MariaDB for an application in PHP. Their files are in folders with a dot, which a site does not serve. */
import type { Deployment, Edit } from './deployment.ts'

export const DATABASE = { name: 'app', user: 'app', password: 'of-the-database' } as const

/** @returns the path of its socket */
export async function startMariaDb(app: Deployment): Promise<string> {
  const { name, user, password } = DATABASE
  const folder = app.path('.mariadb')
  const options = `--no-defaults --datadir=${folder}/data --innodb-log-file-size=8M`
  await app.run(`mkdir ${folder}; mariadb-install-db ${options} --skip-test-db --force`)
  app.write(
    '.mariadb/start.sql',
    `CREATE DATABASE ${name};\nGRANT ALL ON ${name}.* TO ${user}@localhost IDENTIFIED BY '${password}';\n`,
  )
  await app.serve(
    `${folder}/socket`,
    `exec mariadbd ${options} --skip-networking --socket=${folder}/socket --pid-file=/tmp/pid \\
      --init-file=${folder}/start.sql --innodb-flush-log-at-trx-commit=0`,
  )
  return `${folder}/socket`
}

/** @returns the edit that puts it into the recipe */
export async function startPhp(app: Deployment): Promise<Edit> {
  const folder = app.path('.php')
  await app.run(`mkdir ${folder}`)
  app.write(
    '.php/fpm.conf',
    `[global]
error_log = ${folder}/log
[www]
listen = ${folder}/socket
pm = static
pm.max_children = 4
php_value[session.save_path] = /tmp
php_value[upload_max_filesize] = 8M
php_value[memory_limit] = 512M
php_value[max_execution_time] = 300
`,
  )
  await app.serve(`${folder}/socket`, `exec php-fpm8.4 -F -y ${folder}/fpm.conf`)
  return [/unix:[^\]]*php-fpm\.sock/, `unix:${folder}/socket`]
}
