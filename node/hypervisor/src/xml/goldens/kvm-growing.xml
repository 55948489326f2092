<domain type="kvm">
  <name>ec220202-0202-4202-8202-020202020202</name>
  <uuid>ec220202-0202-4202-8202-020202020202</uuid>
  <genid>00000000-0000-0000-0000-000000000007</genid>
  <title>web-1</title>
  <metadata>
    <waifud:domain xmlns:waifud="urn:waifud:domain:1" cluster="01010101-0101-4101-8101-010101010101" vm="ec220202-0202-4202-8202-020202020202" generation="3" reboots="3" disk-life="2" firmware="uefi" cpu="Skylake-Server" booted-reboots="0" booted-disk-life="1" ip="10.77.2.14"/>
  </metadata>
  <maxMemory slots="1" unit="KiB">1048576</maxMemory>
  <memory unit="KiB">1048576</memory>
  <currentMemory unit="KiB">524288</currentMemory>
  <vcpu placement="static" current="2">4</vcpu>
  <vcpus>
    <vcpu id="0" enabled="yes" hotpluggable="no"/>
    <vcpu id="1" enabled="yes" hotpluggable="yes"/>
    <vcpu id="2" enabled="no" hotpluggable="yes"/>
    <vcpu id="3" enabled="no" hotpluggable="yes"/>
  </vcpus>
  <iothreads>1</iothreads>
  <sysinfo type="smbios">
    <system>
      <entry name="manufacturer">waifud</entry>
      <entry name="product">waifud VM</entry>
      <entry name="serial">ds=nocloud;s=http://169.254.169.254/&#60;&#34;&#62;&#38;/</entry>
      <entry name="uuid">ec220202-0202-4202-8202-020202020202</entry>
    </system>
  </sysinfo>
  <os firmware="efi">
    <type arch="x86_64" machine="q35">hvm</type>
    <firmware>
      <feature enabled="no" name="enrolled-keys"/>
      <feature enabled="no" name="secure-boot"/>
    </firmware>
    <boot dev="hd"/>
    <boot dev="cdrom"/>
    <smbios mode="sysinfo"/>
  </os>
  <features>
    <acpi/>
    <apic/>
  </features>
  <cpu mode="custom" match="exact">
    <model fallback="forbid">Skylake-Server</model>
    <numa>
      <cell id="0" cpus="0-3" memory="524288" unit="KiB"/>
    </numa>
  </cpu>
  <clock offset="utc">
    <timer name="rtc" tickpolicy="catchup"/>
    <timer name="pit" tickpolicy="delay"/>
    <timer name="hpet" present="no"/>
  </clock>
  <on_poweroff>destroy</on_poweroff>
  <on_reboot>restart</on_reboot>
  <on_crash>destroy</on_crash>
  <pm>
    <suspend-to-mem enabled="no"/>
    <suspend-to-disk enabled="no"/>
  </pm>
  <devices>
    <controller type="pci" index="0" model="pcie-root"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <controller type="pci" model="pcie-root-port"/>
    <disk type="file" device="disk">
      <driver name="qemu" type="qcow2" cache="none" discard="unmap" detect_zeroes="unmap" io="io_uring" iothread="1" queues="2"/>
      <source file="/var/lib/waifud/volumes/a &#38; &#34;b&#34;.qcow2"/>
      <target dev="vda" bus="virtio"/>
    </disk>
    <disk type="file" device="disk">
      <driver name="qemu" type="qcow2" cache="none" discard="unmap" detect_zeroes="unmap" io="io_uring" iothread="1" queues="2"/>
      <source file="/volumes/db.qcow2"/>
      <target dev="vdb" bus="virtio"/>
      <serial>db</serial>
    </disk>
    <disk type="file" device="disk">
      <driver name="qemu" type="qcow2" cache="none" discard="unmap" detect_zeroes="unmap" io="io_uring" iothread="1" queues="2"/>
      <source file="/volumes/log.qcow2"/>
      <target dev="vdq" bus="virtio"/>
      <serial>log</serial>
    </disk>
    <disk type="file" device="disk">
      <driver name="qemu" type="raw"/>
      <source file="/volumes/a.seed"/>
      <backingStore/>
      <target dev="vdz" bus="virtio"/>
      <readonly/>
    </disk>
    <controller type="scsi" index="0" model="virtio-scsi"/>
    <disk type="file" device="cdrom">
      <driver name="qemu" type="raw"/>
      <source file="/images/a &#38; b.iso"/>
      <target dev="sda" bus="scsi"/>
      <readonly/>
    </disk>
    <interface type="network">
      <mac address="52:54:0a:4d:02:0e"/>
      <source network="waifud"/>
      <model type="virtio"/>
      <driver queues="2"/>
      <mtu size="1420"/>
      <filterref filter="waifud-guest">
        <parameter name="IP" value="10.77.2.14"/>
        <parameter name="IP" value="10.77.2.200"/>
      </filterref>
    </interface>
    <interface type="bridge">
      <mac address="56:54:0a:4d:02:01"/>
      <source bridge="br0"/>
      <target dev="wfc56540a4d0201"/>
      <model type="virtio"/>
      <driver queues="2"/>
    </interface>
    <interface type="bridge">
      <mac address="56:54:0a:4d:02:02"/>
      <source bridge="br-lan.7"/>
      <model type="virtio"/>
      <driver queues="2"/>
      <filterref filter="no-mac-spoofing"/>
    </interface>
    <serial type="pty">
      <log file="/var/log/waifud/console.log" append="on"/>
      <target port="0"/>
    </serial>
    <console type="pty">
      <log file="/var/log/waifud/console.log" append="on"/>
      <target type="serial" port="0"/>
    </console>
    <channel type="unix">
      <target type="virtio" name="org.qemu.guest_agent.0"/>
    </channel>
    <controller type="usb" index="0" model="qemu-xhci"/>
    <input type="tablet" bus="usb"/>
    <graphics type="vnc">
      <listen type="none"/>
    </graphics>
    <video>
      <model type="vga"/>
    </video>
    <memballoon model="virtio" freePageReporting="on">
      <stats period="10"/>
    </memballoon>
    <memory model="virtio-mem">
      <target>
        <size unit="KiB">524288</size>
        <node>0</node>
        <block unit="KiB">2048</block>
        <requested unit="KiB">0</requested>
      </target>
    </memory>
    <rng model="virtio">
      <backend model="random">/dev/urandom</backend>
    </rng>
    <panic model="isa"/>
  </devices>
</domain>