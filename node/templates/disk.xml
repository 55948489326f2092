<disk type="{{ kind.0 }}" device="disk">
      <driver name="qemu" type="{{ format }}" cache="{{ cache }}" discard="unmap" detect_zeroes="unmap"/>
      <source {{ kind.1 }}="{{ path }}"/>
      <target dev="{{ target }}" bus="virtio"/>
      {%- if let Some(serial) = serial %}
      <serial>{{ serial }}</serial>
      {%- endif %}
    </disk>
