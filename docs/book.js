// Keeps a narrow page from hiding a part of a table or of a code block without saying so. book.css has the styles.
"use strict";

(() => {
  const overflows = (box) => box.scrollWidth > box.clientWidth + 1;

  /** Calls `layOut` now and whenever the page's width changes. */
  function onResize(layOut) {
    let width;
    const main = document.querySelector("main");
    new ResizeObserver(() => {
      if (width === main.clientWidth) return;
      width = main.clientWidth;
      requestAnimationFrame(layOut);
    }).observe(main);
    document.fonts.ready.then(layOut);
  }

  /** Puts a note above `block` while `box` scrolls sideways, and marks the sides on which `box` continues. */
  function showScrolling(block, box, text) {
    const note = Object.assign(document.createElement("div"), { className: "scroll-note", textContent: text });
    const update = () => {
      note.hidden = !overflows(box);
      box.classList.toggle("more-left", box.scrollLeft > 1);
      box.classList.toggle("more-right", box.scrollLeft + box.clientWidth < box.scrollWidth - 1);
    };
    block.before(note);
    box.addEventListener("scroll", update);
    onResize(update);
    update();
  }

  /** Shows each row of `table` as a block of its own while the columns do not fit. */
  function stackIfTooWide(table, headings) {
    for (const cell of table.querySelectorAll("td")) {
      cell.dataset.heading = headings[cell.cellIndex].textContent;
    }
    onResize(() => {
      table.classList.remove("stacked");
      table.classList.toggle("stacked", overflows(table.parentElement));
    });
  }

  for (const table of document.querySelectorAll("main .table-wrapper > table")) {
    const headings = [...table.querySelectorAll("th")];
    // A table with an empty corner or with figures is read down its columns, so it must keep them.
    if (headings[0].textContent === "" || headings.some((heading) => heading.style.textAlign === "right")) {
      table.classList.add("comparison");
    } else {
      stackIfTooWide(table, headings);
    }
    showScrolling(table.parentElement, table.parentElement, `Scroll sideways to see all ${headings.length} columns →`);
  }

  for (const code of document.querySelectorAll("main pre > code")) {
    showScrolling(code.parentElement, code, "Scroll sideways to see the whole lines →");
  }
})();
