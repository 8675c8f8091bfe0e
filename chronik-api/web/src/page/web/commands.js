// The commands that the page shows. Whatever a name or a value contains, a shell takes it as one word.

const DEFAULT_BOOTSTRAP = /^(127\.0\.0\.1|localhost):9092$/

/** The address of this node for clients. @returns {string} */
const ownAddress = () => state.nodes.find(node => node.node === state.node)?.address ?? ''

/** @param {string} text */
function shellWord(text) {
  if (/^[\w.,:=@/+-]+$/.test(text) && text[0] !== '=') return text
  // A backslash stands outside the quotes, too: inside them, fish would take it as an escape.
  if (text.search(HIDDEN_CHARACTERS) < 0 && !/[\t\r]/.test(text)) return `'${text.replace(/['\\]/g, "'\\$&'")}'`
  // Characters that a terminal would hide or act on are written as their bytes, as bash and zsh read them.
  const escaped = [...new TextEncoder().encode(text)].map(byte =>
    (byte < 32 || byte > 126 || "'\\!".includes(String.fromCharCode(byte)) ? `\\x${byte.toString(16).padStart(2, '0')}` : String.fromCharCode(byte)))
  return `$'${escaped.join('')}'`
}

/** The options with which a command logs in as the person of the console. @returns {string[]} */
function loginOptions() {
  const { tls, certificate, user, token } = state.person?.login ?? {}
  return [
    tls && '--tls',
    certificate && '--cert "$CHRONIK_CERT" --key "$CHRONIK_KEY"',
    user && optionWords('user', user),
    token && !certificate && '--token-file "$CHRONIK_TOKEN_FILE"',
  ].filter(Boolean)
}

/** What these options need. @returns {Content} */
function loginNote() {
  const { tls, certificate, user, token, needs_login: needsLogin } = state.person?.login ?? {}
  const notes = [
    user && 'It asks for your password.',
    (certificate || token) && 'Set its variables to your files.',
    needsLogin && !user && !token && 'This login is for the console only: add `--user NAME` with a user of the cluster.',
    tls && 'Add `--ca FILE` if your system does not know the authority of the brokers.',
  ].filter(Boolean)
  return notes.length > 0 && el('p', { class: 'note' }, withCode(notes.join(' ')))
}

/** @type {(option: string, value: string | boolean) => string} */
const optionWords = (option, value) => (typeof value === 'string' ? `--${option}${value[0] === '-' ? '=' : ' '}${shellWord(value)}` : `--${option}`)

/**
 * A command for this cluster.
 * @param {string} words Such as `topic create`.
 * @param {string | string[]} names Its arguments, such as the name of a topic.
 * @param {Record<string, string | boolean | string[] | undefined>} [options] By their names without `--`. Empty ones are left out.
 */
function commandLine(words, names, options = {}) {
  // A shell would end the word there, and the command would act on another name.
  if ([names, Object.values(options)].flat(2).some(word => String(word).includes('\0'))) return '# A shell cannot pass on the character U+0000.'
  const address = ownAddress()
  const all = Object.entries({ ...options, bootstrap: !DEFAULT_BOOTSTRAP.test(address) && address })
  const given = all.flatMap(([option, values]) => [values].flat().filter(Boolean).map(value => optionWords(option, value)))
  const written = [...given, ...loginOptions()]
  // A name must not be taken for an option.
  const quoted = [names].flat().map(shellWord)
  const rest = [names].flat().some(name => name[0] === '-') ? [...written, '--', ...quoted] : [...quoted, ...written]
  return ['chronik', words, ...rest].join(' ')
}
