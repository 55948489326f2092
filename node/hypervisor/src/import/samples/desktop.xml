<domain type='kvm'>
  <name>Büro_PC (old)</name>
  <uuid>0b1d7c52-93d1-4c0e-9a55-6f0e3c1b2a77</uuid>
  <description>Accounts &amp; mail</description>
  <memory unit='KiB'>4194304</memory>
  <currentMemory unit='KiB'>2000000</currentMemory>
  <vcpu placement='static' current='6'>8</vcpu>
  <cputune><vcpupin vcpu='0' cpuset='2'/></cputune>
  <os><type arch='x86_64' machine='pc-i440fx-5.2'>hvm</type></os>
  <features><acpi/><apic/><vmport state='off'/></features>
  <cpu mode='custom' match='exact' check='partial'>
    <model fallback='allow'>Broadwell</model>
    <topology sockets='1' dies='1' cores='4' threads='2'/>
  </cpu>
  <clock offset='utc'/>
  <devices>
    <emulator>/usr/bin/kvm</emulator>
    <disk type='block' device='disk'>
      <driver name='qemu' type='raw' cache='none' io='native'/>
      <source dev='/dev/zvol/tank/mail'/>
      <target dev='vda' bus='virtio'/>
      <serial>mail</serial>
    </disk>
    <disk type='volume' device='disk'>
      <driver name='qemu' type='qcow2'/>
      <source pool='default' volume='office.qcow2'/>
      <target dev='hda' bus='ide'/>
      <boot order='2'/>
    </disk>
    <disk type='file' device='cdrom'>
      <driver name='qemu' type='raw'/>
      <target dev='hdb' bus='ide'/>
      <readonly/>
      <boot order='1'/>
    </disk>
    <controller type='usb' index='0' model='ich9-ehci1'/>
    <controller type='ide' index='0'/>
    <filesystem type='mount' accessmode='mapped'><source dir='/srv/share'/><target dir='share'/></filesystem>
    <interface type='bridge'>
      <mac address='52:54:00:11:22:33'/>
      <source bridge='br0'/>
      <model type='e1000'/>
      <filterref filter='clean-traffic'/>
    </interface>
    <interface type='direct'>
      <mac address='52:54:00:11:22:34'/>
      <source dev='eno1' mode='bridge'/>
      <model type='virtio'/>
    </interface>
    <interface type='network'>
      <mac address='52:54:00:11:22:35'/>
      <source network='default'/>
      <model type='virtio'/>
    </interface>
    <serial type='pty'><target type='isa-serial' port='0'/></serial>
    <channel type='spicevmc'><target type='virtio' name='com.redhat.spice.0'/></channel>
    <input type='tablet' bus='usb'/>
    <tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm>
    <graphics type='spice' autoport='yes'><listen type='address'/><image compression='off'/></graphics>
    <sound model='ich6'/>
    <video><model type='qxl' ram='65536' vram='65536' vgamem='16384' heads='1' primary='yes'/></video>
    <hostdev mode='subsystem' type='usb' managed='yes'><source><vendor id='0x04b8'/><product id='0x013a'/></source></hostdev>
    <redirdev bus='usb' type='spicevmc'/>
    <redirdev bus='usb' type='spicevmc'/>
    <memballoon model='virtio'/>
  </devices>
</domain>
