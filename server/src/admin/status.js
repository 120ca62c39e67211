// Fetches this page again and replaces its content.
setInterval(async () => {
  if (document.hidden) return;
  const status = document.querySelector('[role=status]');
  try {
    const response = await fetch('/', { signal: AbortSignal.timeout(5000) });
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    document.querySelector('main').replaceWith(page.querySelector('main'));
    document.title = page.title;
    status.hidden = true;
  } catch {
    status.hidden = false;
  }
}, 2000);
