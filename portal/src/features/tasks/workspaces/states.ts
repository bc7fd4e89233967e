import { enumeration } from '@/ui/enumeration';

export const workspaceStates = enumeration({
  starting: ['Starting', '启动中', 'accent'],
  running: ['Running', '运行中', 'accent'],
  stopping: ['Stopping', '停止中'],
  stopped: ['Stopped', '已停止'],
});
