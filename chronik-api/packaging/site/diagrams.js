// Draws the blocks `mermaid`. The library has 3 MB, so only pages with a diagram load it. Without it, the blocks stay text.

(() => {
  const blocks = [...document.querySelectorAll('code.language-mermaid')]
  if (blocks.length === 0) return
  const diagrams = blocks.map(block => ({ source: block.textContent, place: block.parentElement }))
  const root = document.documentElement
  let theme
  let count = 0

  async function draw() {
    const wanted = ['ayu', 'coal', 'navy'].some(name => root.classList.contains(name)) ? 'dark' : 'neutral'
    if (wanted === theme) return
    theme = wanted
    window.mermaid.initialize({ startOnLoad: false, theme })
    for (const diagram of diagrams) {
      const figure = document.createElement('div')
      figure.className = 'diagram'
      figure.innerHTML = (await window.mermaid.render(`diagram-${count++}`, diagram.source)).svg
      diagram.place.replaceWith(figure)
      diagram.place = figure
    }
  }

  const library = document.createElement('script')
  library.src = 'mermaid/mermaid.tiny.js'
  library.onload = () => {
    let drawn = draw()
    // mdBook changes the theme by a class.
    new MutationObserver(() => { drawn = drawn.then(draw) }).observe(root, { attributeFilter: ['class'] })
  }
  document.head.append(library)
})()
