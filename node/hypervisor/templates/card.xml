<interface type="bridge">
      <mac address="{{ card.mac }}"/>
      <source bridge="{{ card.bridge }}"/>
      {%- if let Some(tap) = tap %}
      <target dev="{{ tap }}"/>
      {%- endif %}
      <model type="{{ model }}"/>
      {%- if queues > 0 %}
      <driver queues="{{ queues }}"/>
      {%- endif %}
      {%- if !card.any_mac %}
      <filterref filter="{{ filter }}"/>
      {%- endif %}
      {%- if !is_up %}
      <link state="down"/>
      {%- endif %}
      {%- let rate = card.rate %}
      {%- include "bandwidth.xml" %}
    </interface>
