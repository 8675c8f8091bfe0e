// Dialogs. One is open at a time. It is drawn with each update of the page, and keeps what the user has entered.

/** The fields of a form by their names. A checkbox without a tick is missing. @typedef {Record<string, string>} Values */

/**
 * @typedef {object} FormDialog
 * @property {Content} title
 * @property {string | ((plan?: any) => string)} action The words on the main button.
 * @property {(values: Values) => object | null} [plan] The request for a preview of these values, or `null` while they are
 *   incomplete. The other functions get that preview as `plan` when it has arrived. The action waits for it, and stays
 *   disabled if it has `is_refused`.
 * @property {(values: Values, plan?: any) => Content} fields The values are empty at the first call.
 * @property {(values: Values, plan?: any) => string} command What does the same in a terminal.
 * @property {string} [commandTitle] If the command does more than that.
 * @property {string | ((values: Values, plan?: any) => string | undefined)} [destroys] The name of what the action destroys. The
 *   user must type it.
 * @property {boolean} [wide]
 * @property {boolean} [needsButton] Enter in a field does not run the action.
 * @property {(values: Values, signal: AbortSignal, plan?: any) => Promise<string | Done>} run Returns what it has done. If it
 *   fails, the dialog stays open, and shows the message. The signal says that the dialog was closed.
 */

const dialogBox = /** @type {HTMLDialogElement} */ (document.getElementById('dialog'))
/** @type {{ draw: () => Content, closing: AbortController } | null} */
let dialog = null

/** @param {() => Content} draw It has an element with the id `dialog-title`. */
function openDialog(draw) {
  closeDialog()
  dialog = { draw, closing: new AbortController() }
  drawDialog()
  dialogBox.showModal()
}

function drawDialog() {
  if (dialog) show(dialogBox, dialog.draw())
}

function closeDialog() {
  dialog?.closing.abort()
  dialog = null
  dialogBox.close()
  dialogBox.replaceChildren()
}
// Escape would discard a text that took long to write. It leads to the button that does so.
document.addEventListener('keydown', event => {
  if (event.key !== 'Escape' || ![...dialogBox.querySelectorAll('textarea')].some(area => area.value !== area.defaultValue)) return
  event.preventDefault()
  dialogBox.querySelector(/** @type {'button'} */ ('.buttons button'))?.focus()
})
// Otherwise Escape closes it. The event comes later, when another dialog may be open.
dialogBox.addEventListener('close', () => dialogBox.open || closeDialog())

/** @type {(label: Content, control: Element, note?: string) => Element} */
const field = (label, control, note) =>
  el('div', { class: 'field' }, el('label', null, el('span', null, label), control), note && el('p', { class: 'note' }, withCode(note)))

/** @type {(name: string, attributes?: Attributes) => Element} */
const input = (name, attributes) => el('input', { name, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', ...attributes })

/** @type {(name: string, options: string[][], chosen?: string) => Element} An option is its value and its text. */
const select = (name, options, chosen) =>
  el('select', { name }, options.map(([value, text]) => el('option', { value, selected: value === chosen }, text)))

/** @type {(label: string, name: string, note: string) => Element} */
const checkField = (label, name, note) => el('div', { class: 'field' },
  el('label', { class: 'check' }, el('input', { name, type: 'checkbox' }), label), el('p', { class: 'note' }, withCode(note)))

/** @param {string} text */
const warning = text => el('p', { class: 'problem warn lines' }, el('bdi', null, withCode(sentence(text))))

/** @type {(key: string, text: string, ...more: Content[]) => Element} */
const failureNote = (key, text, ...more) =>
  el('p', { class: 'problem bad lines', role: 'alert', 'data-key': key }, el('bdi', null, withCode(sentence(text))), more)

// How long the values must rest before their preview is requested.
const PREVIEW_DELAY_MS = 300

/** Keeps the preview of a form's values. An answer for earlier values is dropped. @param {FormDialog} form */
function previewsOf(form) {
  let timer = 0
  const previews = {
    /** @type {{ key: string, plan?: any, error?: string } | null} */
    latest: null,
    /** @type {(values: Values, isRepeated?: boolean) => void} */
    follow(values, isRepeated) {
      const request = form.plan?.(values)
      const key = JSON.stringify(request)
      if (key === previews.latest?.key && !isRepeated) return
      const delay = previews.latest && !isRepeated ? PREVIEW_DELAY_MS : 0
      clearTimeout(timer)
      /** @type {typeof previews.latest} */
      const asked = request ? { key } : null
      previews.latest = asked
      if (!asked) return
      timer = setTimeout(async () => {
        await preview(request).then(plan => { asked.plan = plan }, error => { asked.error = error.message })
        drawDialog()
      }, delay)
    },
  }
  return previews
}

/** Says what a change has done. Warnings and the offer of a next step stay until they are closed. @param {string | Done} result */
function showResult(result) {
  const { done, warnings, next } = typeof result === 'string' ? { done: result, warnings: null, next: null } : result
  // Another dialog may have been opened meanwhile.
  if (!(warnings || next) || dialog) return notify([done, ...warnings ?? []].join(' '))
  openDialog(() => el('form', { method: 'dialog' },
    el('h2', { id: 'dialog-title' }, el('bdi', null, visible(done))),
    warnings?.map(warning),
    next && el('p', null, next.why),
    el('div', { class: 'row buttons' },
      button('Close', closeDialog, { class: !next && 'main' }),
      next && button(next.form.title, () => openForm(next.form), { class: 'main', autofocus: true }))))
}

/** @param {FormDialog} form */
function openForm(form) {
  /** @type {Values} */
  let values = {}
  let isBusy = false
  let failure = ''
  const previews = previewsOf(form)
  const plan = () => previews.latest?.plan
  const destroyed = () => (typeof form.destroys === 'function' ? form.destroys(values, plan()) : form.destroys)
  const isReady = () => (!form.plan || !!plan() && !plan().is_refused) && (destroyed() === undefined || values.typed_name === destroyed())
  const entered = () => /** @type {Values} */ (Object.fromEntries(new FormData(dialogBox.querySelector('form'))))
  const read = () => {
    values = entered()
    previews.follow(values)
    drawDialog()
    // A choice may have added or removed fields.
    if (JSON.stringify(entered()) === JSON.stringify(values)) return
    values = entered()
    previews.follow(values)
    drawDialog()
  }
  const checkAgain = () => {
    // The new preview may be about something else with the same name.
    const typed = dialogBox.querySelector(/** @type {'input'} */ ('[name=typed_name]'))
    if (typed) typed.value = ''
    previews.follow(values, true)
    read()
  }
  const submit = async event => {
    event.preventDefault()
    read()
    if (isBusy || !isReady()) return
    const { signal } = dialog.closing
    isBusy = true
    failure = ''
    drawDialog()
    try {
      const result = await form.run(values, signal, plan())
      if (!signal.aborted) closeDialog()
      return showResult(result)
    } catch (error) {
      failure = error.message
    }
    isBusy = false
    if (signal.aborted) return notify(failure)
    // The preview may be outdated.
    checkAgain()
    dialogBox.scrollTo(0, 0)
  }
  const draw = () => {
    const { error } = previews.latest ?? {}
    const name = destroyed()
    const action = typeof form.action === 'function' ? form.action(plan()) : form.action
    const line = form.command(values, plan())
    const onkeydown = event => {
      if (form.needsButton && event.key === 'Enter' && event.target.matches('input, select')) event.preventDefault()
    }
    return el('form', { onsubmit: submit, oninput: read, onkeydown, class: form.wide && 'broad' },
      el('h2', { id: 'dialog-title' }, form.title),
      // It is always there, so that the fields after it keep their nodes.
      el('div', { class: 'problems', hidden: !failure, 'data-key': 'outcome' },
        failure && failureNote('failure', failure, error === failure && [' ', button('Check again', checkAgain, { class: 'small' })])),
      form.fields(values, plan()),
      previews.latest && !plan() && !error && el('p', { class: 'quiet', 'data-key': 'checking' }, 'Checking …'),
      error && error !== failure && failureNote('refusal', error, ' ', button('Check again', checkAgain, { class: 'small' })),
      plan()?.warnings?.length > 0 && el('div', { class: 'problems', role: 'status', 'data-key': 'warnings' }, plan().warnings.map(warning)),
      name !== undefined && el('div', { 'data-key': 'typed' }, field(['Type ', el('code', null, untrusted(name)), ' to confirm'], input('typed_name'))),
      line && el('div', { 'data-key': 'command' }, el('h3', null, form.commandTitle ?? 'The same in a terminal'), command(line), loginNote()),
      el('div', { class: 'row buttons', 'data-key': 'buttons' },
        button(isBusy ? 'Close' : 'Cancel', closeDialog),
        el('button', { class: `main${name === undefined ? '' : ' destroys'}`, disabled: !isReady() }, isBusy ? 'Working …' : action)))
  }
  openDialog(draw)
  read()
  const first = dialogBox.querySelector('[autofocus]') ?? dialogBox.querySelector('input, select, textarea')
  if (first instanceof HTMLElement) first.focus()
}
