// @ts-check
// Field names of common Kubernetes types. Other fields are shown by number.

const OBJECT = 'metadata:ObjectMeta';

/**
 * Each type lists its fields from number 1 as `name` or `name:Type`, with `-` for a gap. `Map` is an entry of a map, and
 * `Time` a timestamp.
 * @type {Record<string, string>}
 */
const TYPES = {
  Object: OBJECT,
  ObjectMeta: `name generateName namespace selfLink uid resourceVersion generation creationTimestamp:Time deletionTimestamp:Time
    deletionGracePeriodSeconds labels:Map annotations:Map ownerReferences:OwnerReference finalizers - - managedFields:ManagedFields`,
  OwnerReference: 'kind - name uid apiVersion controller:Bool blockOwnerDeletion:Bool',
  ManagedFields: 'manager operation apiVersion time:Time - fieldsType fieldsV1:Raw subresource',
  Raw: 'raw',
  ObjectReference: 'kind namespace name uid apiVersion resourceVersion fieldPath',
  LabelSelector: 'matchLabels:Map matchExpressions:Unknown',
  Phase: 'phase',
  'v1/ConfigMap': `${OBJECT} data:Map binaryData:Map immutable:Bool`,
  'v1/Secret': `${OBJECT} data:Map type stringData:Map immutable:Bool`,
  'v1/Namespace': `${OBJECT} spec:NamespaceSpec status:Phase`,
  NamespaceSpec: 'finalizers',
  'v1/Event': `${OBJECT} involvedObject:ObjectReference reason message source:Unknown firstTimestamp:Time lastTimestamp:Time
    count type eventTime:Time series:Unknown action related:ObjectReference reportingComponent reportingInstance`,
  'v1/Pod': `${OBJECT} spec:PodSpec status:PodStatus`,
  PodTemplate: `${OBJECT} spec:PodSpec`,
  PodSpec: `volumes:Unknown containers:Container restartPolicy terminationGracePeriodSeconds activeDeadlineSeconds dnsPolicy
    nodeSelector:Map serviceAccountName serviceAccount nodeName hostNetwork:Bool hostPID:Bool hostIPC:Bool
    securityContext:Unknown imagePullSecrets:Unknown hostname subdomain`,
  Container: `name image command args workingDir ports:ContainerPort env:EnvVar resources:Unknown volumeMounts:Unknown
    livenessProbe:Unknown readinessProbe:Unknown lifecycle:Unknown terminationMessagePath imagePullPolicy
    securityContext:Unknown stdin:Bool stdinOnce:Bool`,
  ContainerPort: 'name hostPort containerPort protocol hostIP',
  EnvVar: 'name value valueFrom:Unknown',
  PodStatus: 'phase conditions:PodCondition message reason hostIP podIP startTime:Time containerStatuses:Unknown qosClass',
  PodCondition: 'type status lastProbeTime:Time lastTransitionTime:Time reason message observedGeneration',
  'v1/Service': `${OBJECT} spec:ServiceSpec status:Unknown`,
  ServiceSpec: `ports:ServicePort selector:Map clusterIP type externalIPs - sessionAffinity loadBalancerIP
    loadBalancerSourceRanges externalName externalTrafficPolicy healthCheckNodePort publishNotReadyAddresses:Bool`,
  ServicePort: 'name protocol port targetPort:Unknown nodePort appProtocol',
  'v1/Node': `${OBJECT} spec:NodeSpec status:Unknown`,
  NodeSpec: 'podCIDR externalID providerID unschedulable:Bool taints:Unknown configSource:Unknown podCIDRs',
  'coordination.k8s.io/v1/Lease': `${OBJECT} spec:LeaseSpec`,
  LeaseSpec: 'holderIdentity leaseDurationSeconds acquireTime:Time renewTime:Time leaseTransitions strategy preferredHolder',
  'apps/v1/Deployment': `${OBJECT} spec:DeploymentSpec status:DeploymentStatus`,
  DeploymentSpec: `replicas selector:LabelSelector template:PodTemplate strategy:Unknown minReadySeconds revisionHistoryLimit
    paused:Bool - progressDeadlineSeconds`,
  DeploymentStatus: 'observedGeneration replicas updatedReplicas availableReplicas unavailableReplicas conditions:Unknown readyReplicas',
  'apps/v1/ReplicaSet': `${OBJECT} spec:ReplicaSetSpec status:Unknown`,
  ReplicaSetSpec: 'replicas selector:LabelSelector template:PodTemplate minReadySeconds',
  'apps/v1/StatefulSet': `${OBJECT} spec:StatefulSetSpec status:Unknown`,
  StatefulSetSpec: `replicas selector:LabelSelector template:PodTemplate volumeClaimTemplates:Object serviceName
    podManagementPolicy updateStrategy:Unknown revisionHistoryLimit minReadySeconds`,
  'apps/v1/DaemonSet': `${OBJECT} spec:DaemonSetSpec status:Unknown`,
  DaemonSetSpec: 'selector:LabelSelector template:PodTemplate updateStrategy:Unknown minReadySeconds - revisionHistoryLimit',
};

const FIELDS = new Map(Object.entries(TYPES).map(([type, fields]) => [type, fields.split(/\s+/)]));

/**
 * @param {string} apiVersion
 * @param {string} kind
 */
export const typeOf = (apiVersion, kind) => (FIELDS.has(`${apiVersion}/${kind}`) ? `${apiVersion}/${kind}` : 'Object');

/**
 * The name of a field, and its type unless it is a string or a number.
 * @param {string} type
 * @param {number} number
 * @returns {{ name: string, type: string | undefined }}
 */
export function fieldOf(type, number) {
  const [name, fieldType] = (FIELDS.get(type)?.[number - 1] ?? '-').split(':');
  return name === '-' ? { name: `#${number}`, type: undefined } : { name, type: fieldType };
}
