/**
 * Lets Tab leave a select that takes several values. Ant Design treats Tab as Enter, which toggles the highlighted
 * option, and so would remove the value that was just chosen. Tab still accepts typed text.
 */

document.addEventListener(
  'keydown',
  (event) => {
    const { key, target } = event;
    if (key !== 'Tab' || !(target instanceof HTMLInputElement)) return;
    if (target.value === '' && target.closest('.ant-select-multiple')) event.stopPropagation();
  },
  { capture: true },
);
