/** For help texts and errors. The page loads this file, so it has no schema. */
export const BALANCE_WORDS =
  'round-robin, least-conn, sticky, ip, path, header:NAME, cookie:NAME or query:NAME'
