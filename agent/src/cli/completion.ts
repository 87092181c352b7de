/** Completion of commands and options for shells. Everything else is completed as a file name. */

import type { CommandHelp } from './command-help.ts'

/** The script for each shell. */
export const COMPLETIONS = { bash: bashCompletion, zsh: zshCompletion, fish: fishCompletion }

function bashCompletion(commands: readonly CommandHelp[]): string {
  return `# Completion of raft-nginx(1).
${candidatesFunction(commands)}
_raft_nginx() {
  local -a before
  local current=\${COMP_WORDS[COMP_CWORD]} line=\${COMP_LINE:0:COMP_POINT}
  # COMP_WORDS would split an address at its colon.
  read -ra before <<<"\${line% *}"
  mapfile -t COMPREPLY < <(compgen -W "$(_raft_nginx_candidates "$current" "\${before[@]:1}")" -- "$current")
}
complete -o default -F _raft_nginx raft-nginx
`
}

function zshCompletion(commands: readonly CommandHelp[]): string {
  return `#compdef raft-nginx
${candidatesFunction(commands)}
_raft_nginx() {
  compadd -- $(_raft_nginx_candidates "$PREFIX" "\${(@)words[2,CURRENT-1]}") || _files
}
# zsh runs the file _raft-nginx in $fpath at each completion; a sourced file has to register itself.
if [[ $funcstack[1] == _raft-nginx ]]; then _raft_nginx; else compdef _raft_nginx raft-nginx; fi
`
}

function fishCompletion(commands: readonly CommandHelp[]): string {
  const cases = commands.map(
    ({ spellings, words, flags, flagsWithValue }) => `      case ${patternsOf(spellings).join(' ')}
        set names ${words.join(' ')}; set -a flags ${flags.join(' ')}; set -a valued ${flagsWithValue.join(' ')}`,
  )
  return `# Completion of raft-nginx(1).
function __raft_nginx_candidates
  set -l typed ''; set -l names; set -l flags --help --help-all; set -l valued; set -l is_value
  for word in raft-nginx (commandline -opc)[2..]
    if test -n "$is_value"; set is_value; continue; end
    if string match -q -- '-*' $word; contains -- $word $valued; and set is_value yes; continue; end
    set typed "$typed $word"
    switch $typed
${cases.join('\n')}
      case '*'
        set names
    end
  end
  test -n "$is_value"; and return 1
  string match -q -- '-*' (commandline -ct); and set names $flags
  set -q names[1]; and printf '%s\\n' $names
end
complete -c raft-nginx -f -n '__raft_nginx_candidates >/dev/null' -a '(__raft_nginx_candidates)'
`
}

function patternsOf(spellings: readonly string[]): string[] {
  return spellings.map(path => `' ${path}'`)
}

/** A function for bash and zsh. It takes the word at the cursor, then the arguments before it. */
function candidatesFunction(commands: readonly CommandHelp[]): string {
  const cases = commands.map(
    ({ spellings, words, flags, flagsWithValue }) =>
      `      ${patternsOf(spellings).join('|')}) names='${words.join(' ')}' flags+=' ${flags.join(' ')}' valued+=' ${flagsWithValue.join(' ')}' ;;`,
  )
  return `_raft_nginx_candidates() {
  local current=$1 word= typed= names= flags='--help --help-all' valued= is_value=
  shift
  for word in raft-nginx "$@"; do
    if [[ -n $is_value ]]; then is_value=; continue; fi
    if [[ $word == -* ]]; then [[ "$valued " == *" $word "* ]] && is_value=yes; continue; fi
    typed+=" $word"
    case $typed in
${cases.join('\n')}
      *) names= ;;
    esac
  done
  if [[ -n $is_value ]]; then return; elif [[ $current == -* ]]; then echo "$flags"; else echo "$names"; fi
}`
}
