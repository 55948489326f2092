<domain type='qemu'>
  <name>guest</name>
  <memory unit='MiB'>192</memory>
  <vcpu>1</vcpu>
  <os><type arch='x86_64'>hvm</type></os>
  <features><acpi/></features>
  <devices>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2'/>
      <source file='/var/lib/libvirt/guest.qcow2'/>
      <target dev='vda' bus='virtio'/>
    </disk>
    <interface type='network'>
      <source network='guests'/>
      <mac address='52:54:00:00:00:01'/>
      <model type='virtio'/>
      <filterref filter='clean-traffic'><parameter name='IP' value='10.77.1.10'/></filterref>
    </interface>
    <serial type='file'><source path='/var/log/libvirt/guest.log'/></serial>
  </devices>
</domain>
