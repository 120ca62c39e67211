// Fetches this page again and replaces its content.
setInterval(async () => {
  // A selection would be lost, and the operator may be copying a session id.
  if (document.hidden || !getSelection().isCollapsed) return;
  const status = document.querySelector('[role=status]');
  try {
    const response = await fetch('/', { signal: AbortSignal.timeout(5000) });
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    for (const { id } of document.querySelectorAll('details[open]')) page.getElementById(id)?.setAttribute('open', '');
    document.querySelector('main').replaceWith(page.querySelector('main'));
    document.title = page.title;
    status.hidden = true;
  } catch {
    status.hidden = false;
  }
}, 2000);
