// Lets a keyboard scroll wide code and tables, and open the table of contents.
for (const region of document.querySelectorAll('pre > code, .table-wrapper')) region.tabIndex = 0;

const contentsButton = document.getElementById('mdbook-sidebar-toggle');
contentsButton.role = 'button';
contentsButton.tabIndex = 0;
contentsButton.addEventListener('keydown', (event) => {
  if (event.key !== 'Enter' && event.key !== ' ') return;
  event.preventDefault();
  contentsButton.click();
});
