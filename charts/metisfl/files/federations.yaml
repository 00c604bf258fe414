apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: federations.metisfl.dev
spec:
  group: metisfl.dev
  names:
    kind: Federation
    listKind: FederationList
    plural: federations
    singular: federation
    shortNames:
    - mfed
    categories:
    - metisfl
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Complete
      type: string
      jsonPath: .status.conditions[?(@.type=="Complete")].status
    - name: Round
      type: integer
      jsonPath: .status.currentRound
    - name: Rounds
      type: integer
      jsonPath: .status.maxRounds
    - name: Learners
      type: string
      jsonPath: .status.learners.summary
    - name: Metric
      type: string
      jsonPath: .status.result.metrics[0].value
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Progressing")].reason
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: Queue
      type: string
      jsonPath: .status.conditions[?(@.type=="Queued")].reason
      priority: 1
    - name: Protocol
      type: string
      jsonPath: .spec.protocol.type
      priority: 1
    - name: Rule
      type: string
      jsonPath: .spec.aggregation.rule
      priority: 1
    - name: Result
      type: integer
      jsonPath: .status.result.version
      priority: 1
    schema:
      openAPIV3Schema:
        type: object
        description: 'A federated-learning run: learners that train where their data lives, and a controller that aggregates
          their models.'
        required:
        - spec
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: 'The desired state of a federation: what learners train, how rounds run, and when training ends.'
            properties:
              learner:
                description: 'The code that every learner runs. For example: {entrypoint: ''my_learner:MyLearner'', sourceRef:
                  {name: my-code}, parameters: {alpha: ''0.5''}}'
                properties:
                  entrypoint:
                    default: metisfl_learner.script.learner:ScriptLearner
                    description: Python class to run, as module:Class. It is part of the learner image or of the ConfigMap
                      in sourceRef. Required unless command or spec.analyses is set; in those cases, the default is a built-in
                      class that runs the script or the analyses.
                    maxLength: 253
                    pattern: ^[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)*:[A-Za-z_][A-Za-z0-9_]*$
                    type: string
                  command:
                    items:
                      maxLength: 1024
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                    description: Program and arguments that start a training script, instead of entrypoint. It runs without
                      a shell, in the folder of the code. External sites never receive this command. Each passes its own command
                      to `metisfl join`.
                  preload:
                    items:
                      maxLength: 253
                      pattern: ^[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)*$
                      type: string
                    maxItems: 32
                    type: array
                    description: Libraries that are imported once for all learners on one machine, such as torch. The learners
                      are forked from that process, unless your module sets an environment variable when it is imported. Pods,
                      external sites and groups with their own env do not use it.
                  files:
                    items:
                      maxLength: 200
                      pattern: ^[^/.\\][^/\\]*(/[^/.\\][^/\\]*)*/?$
                      type: string
                    maxItems: 64
                    type: array
                    description: Files of the project that the code needs beside the modules that its import statements name,
                      such as net.yaml, a folder or conf/*.yaml. A run keeps them with its model, and `metisfl submit` and
                      `metisfl offer` send them. Data and secrets are left out.
                  sourceRef:
                    properties:
                      name:
                        description: Name of a ConfigMap in the same namespace whose keys are Python files. It is mounted
                          in the pods, on their PYTHONPATH.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                    required: &id006
                    - name
                    type: object
                    description: A ConfigMap with Python code that learners can import in addition to the code in the image.
                      If you edit the ConfigMap, all pods are replaced. `metisfl submit` sets this field.
                  parameters:
                    description: Strings that are passed to the class. Parameters of a learner group override these.
                    maxProperties: 64
                    type: object
                    additionalProperties:
                      maxLength: 1024
                      type: string
                  dataset:
                    maxLength: 63
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                    description: Name under which sites keep the data for this study. `metisfl offer` requires it, and other
                      learners do not use it.
                  environment:
                    maxLength: 63
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                    description: 'Name of the environment, in each site''s site.yaml, in which the site''s service runs this
                      study. By default, it uses its own Python. This applies only to external groups: pods use their image,
                      and `metisfl run` and `metisfl join` use their own Python, and say so.'
                  partitions:
                    maximum: 100000
                    minimum: 1
                    type: integer
                    description: Number of partitions that a data set is divided into. Each learner uses one. Fixed when the
                      federation is created; by default the sum of replicas and maxLearners at that time, over all groups
                      that train. Set a higher number to leave room for more learners. If it is not set, groups with data
                      of their own can always be added.
                  sameCode:
                    type: boolean
                    description: Refuse learners whose code differs from the federation's, or changes during the run. By default,
                      such learners cause only a warning, because sites may have classes of their own.
                  withholdModel:
                    type: boolean
                    description: 'Do not hand the final model and the best version over to sites at the end. This does not
                      keep the model secret: sites still download every version that they train or evaluate, which normally
                      includes these two.'
                type: object
                default:
                  entrypoint: metisfl_learner.script.learner:ScriptLearner
                x-kubernetes-validations:
                - rule: has(self.entrypoint) == has(oldSelf.entrypoint) && (!has(self.entrypoint) || self.entrypoint == oldSelf.entrypoint)
                  message: entrypoint is fixed when the federation is created; to change it, create another federation
                - rule: has(self.partitions) == has(oldSelf.partitions) && (!has(self.partitions) || self.partitions == oldSelf.partitions)
                  message: partitions is fixed when the federation is created; to change it, create another federation
              table:
                description: 'The table that each learner reads with context.table(). The declared columns are found by name,
                  and a file''s other columns are ignored. For example: {columns: [{name: age}, {name: stage, type: Category,
                  values: [I, II]}], target: stage}'
                properties:
                  columns:
                    description: The columns, in the order of the model's inputs. `metisfl table schema FILE` drafts them.
                    items:
                      description: A column that every learner's table has.
                      properties:
                        name:
                          description: The column's heading in the sites' files. Case and surrounding spaces do not matter.
                          maxLength: 100
                          minLength: 1
                          type: string
                        type:
                          enum:
                          - Number
                          - Category
                          - Date
                          - Text
                          type: string
                          description: 'Number: becomes one input of the model. Category: becomes one input for each of its
                            values. Date: only its parts and expressions are used, such as a difference in days. Files have
                            YYYY-MM-DD, or the format in the site''s parameter table.dates. Text: free text, which table.text
                            turns into inputs. It has no statistics, and expressions cannot read it. Default: Number.'
                        parts:
                          items:
                            enum:
                            - Hour
                            - Weekday
                            - Month
                            - Year
                            - Elapsed
                            type: string
                          maxItems: 5
                          minItems: 1
                          type: array
                          description: 'Date: each part becomes a column with a name such as NAME_hour, in local time. Hour
                            (0 to 23), Weekday (Mon to Sun) and Month (Jan to Dec) are categories. Year is a number, to which
                            min and max apply. Elapsed, only for the column of table.time, is the year with its months as
                            a fraction. It stops at the last month before heldOutFrom.'
                        min:
                          maxLength: 24
                          pattern: ^-?[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                          type: string
                          description: 'Number: a table with a smaller value is refused. Bounds reveal wrong units, and codes
                            such as -999.'
                        max:
                          maxLength: 24
                          pattern: ^-?[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                          type: string
                          description: 'Number: a table with a larger value is refused.'
                        detectionLimits:
                          type: boolean
                          description: 'Number: if true, a result beyond a limit of measurement, such as <3 or >1000, is read
                            as that limit. This understates the column''s spread, and can bias an analysis. Otherwise, a table
                            with such a cell is refused.'
                        missingIndicator:
                          type: boolean
                          description: 'Number: whether the model gets a further input, which is 1 where the value is missing.
                            By default, table.missingIndicators decides.'
                        names:
                          items:
                            maxLength: 100
                            minLength: 1
                            type: string
                          maxItems: 22000
                          minItems: 1
                          type: array
                          description: 'Number: the headings of many columns, such as genes, which this entry declares together.
                            Its other fields apply to each of them, and its name is then no heading. Their statistics show
                            no histograms or quantiles.'
                        values:
                          items:
                            maxLength: 100
                            minLength: 1
                            type: string
                          maxItems: 5000
                          minItems: 1
                          type: array
                          description: 'Category: all possible values. A table with another value is refused, unless the field
                            other is set. You must declare them, because values collected from the tables could identify people.'
                        other:
                          maxLength: 100
                          minLength: 1
                          type: string
                          description: 'Category: the one of its values that also stands for all values that are not declared,
                            such as rare ones. Unless its policy has table.otherValues, an external site also takes this value
                            for those that fewer than minCount of its persons have, and refuses the column as a target, in
                            expressions and in analyses.'
                        label:
                          maxLength: 100
                          minLength: 1
                          type: string
                          description: 'What the tables and figures of analyses call the column. Default: its name.'
                        unit:
                          maxLength: 100
                          minLength: 1
                          type: string
                          description: Shown after the label, such as mmHg. No value is converted.
                        valueLabels:
                          maxProperties: 200
                          type: object
                          description: 'Category: what the tables and figures of analyses call coded values, such as {"0":
                            Female, "1": Male}.'
                          additionalProperties:
                            maxLength: 100
                            minLength: 1
                            type: string
                        auxiliary:
                          type: boolean
                          description: If true, only the expressions in spec.derived and where read the column. It is not
                            an input of the model, and has no statistics.
                        optional:
                          type: boolean
                          description: If true, a site's file may lack the column, and all its values then count as missing.
                            Use this with a derived column to combine columns that sites record differently.
                      required:
                      - name
                      type: object
                    maxItems: 500
                    minItems: 1
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  target:
                    maxLength: 100
                    minLength: 1
                    type: string
                    description: Name of the column to predict, which may be a derived one. It is not an input, and is not
                      scaled.
                  event:
                    maxLength: 100
                    minLength: 1
                    type: string
                    description: 'Name of a column that makes the target a survival time: 1 if the event happened at that
                      time, and 0 if the row was censored. Of a category with two values, the second is the event. It is not
                      an input.'
                  person:
                    maxLength: 100
                    minLength: 1
                    type: string
                    description: Name of a column that identifies the person of each row. Do not list it in columns. A person's
                      rows are held out together, even after they were edited. The column's values never leave the site.
                  copiesTogether:
                    type: boolean
                    description: If true, only the declared columns decide whether a row is held out, and rows that agree
                      in them stay on one side. Do not set it if the columns have so few values that rows agree by chance.
                      Otherwise, all cells of a row decide, and its copies can be on both sides. With person or time, these
                      decide instead.
                  subgroups:
                    items:
                      maxLength: 100
                      minLength: 1
                      type: string
                    maxItems: 10
                    minItems: 1
                    type: array
                    description: Names of categories, such as sex, for whose values the result's metrics are also reported.
                      They may be derived or auxiliary, and have up to 50 values in all. An external site's policy must allow
                      this with subgroups.
                  time:
                    description: Holds out the latest rows, so that the metrics describe a forecast. With person, only the
                      later rows of held-out persons and the earlier rows of the others are used. A site with a policy must
                      allow this with table.splitByTime.
                    properties:
                      column:
                        description: Name of one of the columns, which has the type Date, or else has years. Rows without
                          a date are not used.
                        maxLength: 100
                        minLength: 1
                        type: string
                      month:
                        maxLength: 100
                        minLength: 1
                        type: string
                        description: 'If column has years: the name of a column with months, from 1 to 12 or in English. Default:
                          January.'
                      day:
                        maxLength: 100
                        minLength: 1
                        type: string
                        description: 'With month: the name of a column with the days of the month. Default: the first.'
                      heldOutFrom:
                        description: A date as YYYY-MM-DD. Only rows before that day are trained on, and only the others are
                          held out.
                        maxLength: 10
                        pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}$
                        type: string
                    required:
                    - column
                    - heldOutFrom
                    type: object
                  text:
                    description: How the columns of type Text become inputs. A row's texts are joined in the order of these
                      columns. The trained model can show which words it has learned from, even with masks. A site with a
                      policy must allow texts with table.texts.
                    properties:
                      encoding:
                        enum:
                        - TfIdf
                        - Tf
                        - Raw
                        type: string
                        default: TfIdf
                        description: 'TfIdf: words, pairs of words and pieces of words are hashed into buckets, and common
                          buckets get less weight. For this, each site sends how many of its texts use each bucket, masked
                          if updates are. Tf: the same without these weights and counts, which is less accurate. Raw: the
                          learner''s code gets the texts, for its own tokenizer.'
                      buckets:
                        default: 32768
                        description: Number of buckets for each of the three kinds of terms, unless the encoding is Raw.
                        maximum: 262144
                        minimum: 16
                        type: integer
                      minTexts:
                        maximum: 1000000
                        minimum: 1
                        type: integer
                        description: 'Each learner drops the words and pairs that fewer of its different training texts use,
                          or with table.person fewer of its persons. They then affect neither the counts nor the model. Default:
                          3, which hides most names and costs some accuracy, or 1 with encoding Raw or differential privacy.'
                      frozenEncoder:
                        type: boolean
                        description: 'Raw: if true, the learners train only a linear head on the features of a frozen encoder,
                          and stop if their code would send other tensors. Otherwise, only external sites with table.fineTuning
                          train more than the head.'
                    type: object
                  scaling:
                    enum:
                    - Standard
                    - Range
                    - None
                    type: string
                    default: Standard
                    description: 'How numeric columns are scaled. Standard: by the mean and the standard deviation of all
                      learners'' training rows. Range: from min and max to -1 and 1. None: not at all.'
                  statistics:
                    enum:
                    - BeforeTraining
                    - Only
                    - Private
                    - Disabled
                    type: string
                    default: BeforeTraining
                    description: 'BeforeTraining: learners add up counts, means and histograms of their training rows, and
                      missing values of numeric columns are filled with the mean. Only: the federation collects these statistics
                      and ends without training. Disabled: no statistics are collected, and missing values are filled with
                      the midpoint of min and max. Private: for privacy.differentialPrivacy; learners add noise to means,
                      deviations and counts, which costs a tenth of the budget, and clip values to min and max.'
                  missingIndicators:
                    type: boolean
                    description: If true, the model gets an indicator of missing values for each numeric input whose statistics
                      show at least minCount missing and minCount present values. With masks, minContributors sites must have
                      each kind. With statistics Private or Disabled, only the columns that set missingIndicator get one.
                  minCount:
                    default: 11
                    description: Smallest count above 0 that the statistics show. A learner that has fewer values in a column
                      contributes nothing to the statistics of that column.
                    maximum: 1000000
                    minimum: 1
                    type: integer
                  analysedRows:
                    enum:
                    - Available
                    - Complete
                    type: string
                    description: 'For analyses. Available, the default: each analysis leaves out the rows that lack a value
                      that it needs. Complete: all analyses use the same rows, those with a value in every column that any
                      analysis reads. Use Complete if a site''s policy refuses analyses whose sets of rows differ by only
                      a few rows.'
                required:
                - columns
                type: object
                x-kubernetes-validations:
                - rule: 'self.columns.all(c, has(c.parts) ? has(c.type) && c.type == ''Date'' && !has(c.values) : !has(c.type)
                    || c.type == ''Number'' ? !has(c.values) : has(c.values) == (c.type == ''Category'') && !has(c.min) &&
                    !has(c.max))'
                  message: a column of type Category needs values and has no min or max; a column of type Number must not
                    set the field values; a column of type Date has no values, and has min or max only with parts; no other
                    type has parts; a column of type Text has none of these
                - rule: '!(self.scaling == ''Standard'' && self.statistics == ''Disabled'')'
                  message: scaling Standard, the default, requires statistics; with statistics Disabled, set scaling to Range
                    or None
                - rule: '!(has(self.text) && has(self.text) && self.text.encoding == ''TfIdf'') || self.statistics == ''BeforeTraining'''
                  message: text.encoding TfIdf, the default, requires statistics BeforeTraining; with other statistics, set
                    it to Tf
                - rule: '!(self.scaling == ''Range'') || (self.columns.all(c, has(c.values) || (has(self.target) && c.name
                    == self.target) || (has(self.event) && c.name == self.event) || (has(c.min) && has(c.max)) || (has(c.type)
                    && c.type in [''Date'', ''Text'']) || (has(c.auxiliary) && c.auxiliary)))'
                  message: scaling Range requires min and max for every column of type Number, except the target, and for
                    every date with the part Year
                - rule: '!(self.statistics == ''Private'') || (self.columns.all(c, has(c.values) || (has(self.target) && c.name
                    == self.target) || (has(self.event) && c.name == self.event) || (has(c.min) && has(c.max)) || (has(c.type)
                    && c.type in [''Date'', ''Text'']) || (has(c.auxiliary) && c.auxiliary)))'
                  message: statistics Private requires min and max for every column of type Number, except the target, and
                    for every date with the part Year
              derived:
                items:
                  description: A column that each site computes from other values of the same row.
                  properties:
                    name:
                      description: Analyses, table.target, table.event and later expressions use it like the name of one of
                        table.columns.
                      maxLength: 100
                      minLength: 1
                      type: string
                    value:
                      description: An expression in Python's syntax, such as "min(seen - entered, 1826)" or "age >= 65". It
                        may have + - * / **, comparisons, in, and, or, not, if-else, None, abs, cut, exp, log, max, min, missing
                        and sqrt, nested up to 50 levels deep. A name that is not an identifier must be enclosed in backticks.
                        A condition gives 0 or 1, and a difference of dates gives days. The result is missing if it depends
                        on a missing value.
                      maxLength: 1000
                      minLength: 1
                      type: string
                    values:
                      items:
                        maxLength: 100
                        minLength: 1
                        type: string
                      maxItems: 200
                      minItems: 1
                      type: array
                      description: Makes the column a category with these values. For cut(), they name the intervals, each
                        of which includes its upper limit. For a condition, they name false and true. For if-else, they are
                        the texts that it chooses from.
                    min:
                      maxLength: 24
                      pattern: ^-?[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                      type: string
                      description: A table is refused if a row that is used gets a smaller value.
                    max:
                      maxLength: 24
                      pattern: ^-?[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                      type: string
                      description: A table is refused if a row that is used gets a larger value.
                    auxiliary:
                      type: boolean
                      description: If true, only other expressions read the column, as with auxiliary in table.columns. A
                        date is always auxiliary.
                    label:
                      maxLength: 100
                      minLength: 1
                      type: string
                      description: 'What the tables and figures of analyses call the column. Default: its name.'
                    unit:
                      maxLength: 100
                      minLength: 1
                      type: string
                      description: Shown after the label.
                  required:
                  - name
                  - value
                  type: object
                maxItems: 100
                minItems: 1
                type: array
                x-kubernetes-list-type: atomic
                description: 'Columns that each site computes from the columns of spec.table, in the order of this list. They
                  follow the table''s columns in analyses, in statistics and among a model''s inputs. A site''s policy must
                  allow expressions. For example: [{name: older, value: ''age >= 65''}]'
              where:
                maxLength: 1000
                minLength: 1
                type: string
                description: The criteria for inclusion, joined by `and`, such as "age >= 18 and stage in ('II', 'III')",
                  in the syntax of derived. Sites use only the rows that meet all criteria. Results show how many rows each
                  criterion has excluded.
              analyses:
                items:
                  description: An analysis of the columns of spec.table. It needs no learner code.
                  properties:
                    name:
                      description: Name of its result.
                      maxLength: 63
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    type:
                      enum:
                      - Table
                      - Glm
                      - KaplanMeier
                      - Cox
                      - BoostedTrees
                      - Custom
                      type: string
                      description: 'Table: baseline characteristics. Glm: logistic, Poisson or linear regression. KaplanMeier:
                        survival curves and log-rank tests. Cox: Cox regression, stratified by site. BoostedTrees: gradient-boosted
                        trees. Custom: your own subclass of metisfl.extensions.Analysis.'
                    where:
                      maxLength: 1000
                      minLength: 1
                      type: string
                      description: Further criteria for the rows of this analysis, as in spec.where.
                    by:
                      maxLength: 100
                      minLength: 1
                      type: string
                      description: 'Table, KaplanMeier: the column of type Category whose values are the groups.'
                    columns:
                      items:
                        maxLength: 100
                        minLength: 1
                        type: string
                      maxItems: 500
                      minItems: 1
                      type: array
                      description: 'Table, Custom: the columns that the analysis reads. Default: all.'
                    medians:
                      items:
                        maxLength: 100
                        minLength: 1
                        type: string
                      maxItems: 500
                      minItems: 1
                      type: array
                      description: 'Table: the numeric columns that also get a median and quartiles. Sites send histograms
                        of them.'
                    family:
                      enum:
                      - Binomial
                      - Poisson
                      - Gaussian
                      type: string
                      description: 'Glm: Binomial for logistic regression, Poisson for counts, Gaussian for linear regression.
                        BoostedTrees: Binomial or Gaussian; by default Binomial if the outcome has only 0 and 1, or is a category.'
                    outcome:
                      maxLength: 100
                      minLength: 1
                      type: string
                      description: 'Glm, BoostedTrees: the column to explain. For Binomial, a numeric column of 0 and 1, or
                        a category of two values, of which the second is the event. Poisson also accepts these, and then estimates
                        risk ratios.'
                    terms:
                      items:
                        maxLength: 100
                        minLength: 1
                        type: string
                      maxItems: 500
                      minItems: 1
                      type: array
                      description: 'Glm, Cox, BoostedTrees: the explanatory columns. A category''s first value is the reference.
                        Default for BoostedTrees: all columns except the outcome. Glm and Cox also take `spline(age, 35, 50,
                        65)`, a restricted cubic spline with 3 to 7 knots, and interactions of up to three columns or splines,
                        `arm:age`. In splines and interactions, enclose a name in backticks if it has a colon or a comma.'
                    exposure:
                      maxLength: 100
                      minLength: 1
                      type: string
                      description: 'Glm with family Poisson: the column with the time under observation. Its logarithm is
                        the offset.'
                    errors:
                      enum:
                      - Model
                      - Robust
                      - Clustered
                      type: string
                      description: 'Glm, Cox: Model, the default, for standard errors from the information matrix; Robust
                        for the sandwich estimator (HC0), which is the default with weights; Clustered for that estimator
                        with several rows for each table.person.'
                    sites:
                      enum:
                      - Pooled
                      - Intercepts
                      type: string
                      description: 'Glm: Pooled has one intercept. Intercepts adjusts for the site: each site gets its own
                        intercept, which it does not send. By default, the model is pooled, and is withheld if site intercepts
                        would move an estimate.'
                    heterogeneity:
                      type: boolean
                      description: 'Glm, Cox: each site also fits the model alone. The result has I², τ² and a random-effects
                        estimate of each term. It shows a site''s estimates only if that site''s policy has showOwnSums.'
                    subgroups:
                      description: 'Glm, Cox: estimate the effect of a term within each value of a column.'
                      properties:
                        of:
                          description: The column whose effect is wanted, such as the treatment. It must be in terms, and
                            in no interaction.
                          maxLength: 100
                          minLength: 1
                          type: string
                        by:
                          description: The column of type Category whose values are the subgroups.
                          maxLength: 100
                          minLength: 1
                          type: string
                      required:
                      - of
                      - by
                      type: object
                    performance:
                      type: boolean
                      description: 'Glm with family Binomial: also report the AUC and the calibration in the rows to which
                        the model is fitted.'
                    validation:
                      description: 'Glm with family Binomial: report the AUC and the calibration of a model that was fitted
                        to other rows.'
                      properties:
                        from:
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                          description: The name of an earlier Glm with the same outcome and terms, and another where.
                        coefficients:
                          maxProperties: 201
                          type: object
                          description: The coefficient of each term by its name in results, including Intercept. `metisfl
                            results -o` writes them for a model with performance.
                          additionalProperties:
                            maxLength: 24
                            pattern: ^-?[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                            type: string
                      type: object
                    weights:
                      description: 'For types Table, Glm, KaplanMeier and Cox: weight the rows using propensity scores. A
                        row''s score is its estimated probability of receiving the treatment.'
                      properties:
                        from:
                          description: The name of an earlier Glm with family Binomial, whose outcome is the treatment. That
                            Glm and this analysis must have the same criteria in where.
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        estimand:
                          enum:
                          - ATE
                          - ATT
                          - Overlap
                          type: string
                          description: 'With the propensity p, the treated and the untreated rows have these weights. ATE,
                            the effect in all rows: 1 / p and 1 / (1 - p). ATT, the effect in the treated rows: 1 and p /
                            (1 - p). Overlap: 1 - p and p. Default: ATE.'
                        max:
                          maximum: 1000
                          minimum: 1
                          type: integer
                          description: 'Larger weights are lowered to this, and the result says so. Default: 100.'
                      required:
                      - from
                      type: object
                    baseline:
                      description: 'For type Cox: fit one baseline hazard for all sites, so that the model also compares rows
                        across sites. By default, each site has its own baseline hazard.'
                      properties:
                        cuts:
                          description: The times, in ascending order, that divide the follow-up into intervals. Each interval
                            includes its end, and the last interval is open-ended. Each interval needs minCount events.
                          items:
                            maxLength: 24
                            pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                            type: string
                          maxItems: 20
                          minItems: 1
                          type: array
                      required:
                      - cuts
                      type: object
                    time:
                      maxLength: 100
                      minLength: 1
                      type: string
                      description: 'KaplanMeier, Cox: the column with the time until the event or until censoring. For KaplanMeier,
                        this column must declare max.'
                    event:
                      maxLength: 100
                      minLength: 1
                      type: string
                      description: 'KaplanMeier, Cox: a numeric column with 1 for an event and 0 for censoring, or a category
                        of two values, of which the second is the event.'
                    timeStep:
                      maxLength: 24
                      pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                      type: string
                      description: 'KaplanMeier: times are rounded up to multiples of this before sites count them. Default:
                        1.'
                    times:
                      items:
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                      maxItems: 20
                      minItems: 1
                      type: array
                      description: 'KaplanMeier: the times at which the result has each group''s survival and number at risk.
                        They are multiples of timeStep. Default: a few round times.'
                    trees:
                      maximum: 500
                      minimum: 1
                      type: integer
                      description: 'BoostedTrees: the number of trees. Default: 50.'
                    maxDepth:
                      maximum: 6
                      minimum: 1
                      type: integer
                      description: 'BoostedTrees: the levels of splits in a tree. Each level takes one query. Default: 4.'
                    learningRate:
                      maxLength: 24
                      pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|1(\.0{1,12})?|[1-9](\.[0-9]{1,12})?[eE]-(0?[1-9]|1[0-2]))$
                      type: string
                      description: 'BoostedTrees: the factor by which each tree''s values are multiplied. Default: 0.3.'
                    entrypoint:
                      maxLength: 253
                      pattern: ^[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)*:[A-Za-z_][A-Za-z0-9_]*$
                      type: string
                      description: 'Custom: Python class, as module:Class. The controller and every learner need its code.'
                    parameters:
                      maxProperties: 64
                      type: object
                      description: 'Custom: strings that the class reads from self.parameters.'
                      additionalProperties:
                        maxLength: 1024
                        type: string
                  required:
                  - name
                  - type
                  type: object
                maxItems: 50
                minItems: 1
                type: array
                x-kubernetes-list-type: atomic
                description: 'Regressions, survival curves, baseline tables and trees over the rows of all learners, instead
                  of training. They run in this order, and the federation ends with their results. Learners need no code,
                  only the parameter data with the path of their table. No statistics are collected, and the settings for
                  training have no effect. For example: [{name: odds, type: Glm, family: Binomial, outcome: stage, terms:
                  [age]}]'
              initialModel:
                description: 'Where the initial model, version 0, comes from. For example: {from: File, file: /models/base.safetensors}'
                properties:
                  from:
                    enum:
                    - FirstLearner
                    - File
                    - Url
                    - Federation
                    type: string
                    default: FirstLearner
                    description: 'FirstLearner: the first learner by name uploads the initial weights of its class. File,
                      Url: safetensors files with all tensors of the learners'' model. Federation: a model of an earlier federation.'
                  file:
                    maxLength: 1024
                    minLength: 1
                    pattern: ^[^\x00-\x1f]+$
                    type: string
                    description: Path of a safetensors file, or of a Hugging Face folder with model.safetensors or model.safetensors.index.json,
                      in the controller's pod, on a volume of spec.controller.volumes. With `metisfl run`, a path on this
                      machine, relative to the Federation file.
                  url:
                    maxLength: 2000
                    pattern: ^https?://[^\s/?#@]{1,253}(/[^\s#]*)$
                    type: string
                    description: Address of a safetensors file, or of a model.safetensors.index.json beside its shards, with
                      http or https. Requires sha256. The download is resumed and retried, and uses the controller's https_proxy,
                      http_proxy, all_proxy and no_proxy. If the server compresses the response, sha256 is that of the decoded
                      file.
                  sha256:
                    maxLength: 64
                    pattern: ^[0-9a-f]{64}$
                    type: string
                    description: 'SHA-256 of the file, as 64 hexadecimal digits. For a model in several files, that of their
                      joined contents: `cat model-*.safetensors | sha256sum`.'
                  federation:
                    maxLength: 63
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                    description: Name of an earlier federation in the same namespace, whose controller still runs. `metisfl
                      run` uses that federation's last run in the folder metisfl-runs.
                  version:
                    enum:
                    - Final
                    - Result
                    type: string
                    description: 'Which model of the earlier federation is taken. Result, the default: its best version if
                      it keeps one, and otherwise the final one. Final: its final version, which may have overfitted.'
                type: object
                default:
                  from: FirstLearner
                x-kubernetes-validations:
                - rule: has(self.file) == (self.from == 'File') && has(self.url) == (self.from == 'Url') && has(self.federation)
                    == (self.from == 'Federation')
                  message: if initialModel.from is File, Url or Federation, the field of the same name (file, url or federation)
                    must be set; the fields for other sources are not allowed
                - rule: '!has(self.sha256) || self.from in [''File'', ''Url'']'
                  message: sha256 is allowed only if initialModel.from is File or Url
                - rule: '!has(self.version) || self.from == ''Federation'''
                  message: version is allowed only if initialModel.from is Federation
                - rule: '!has(self.url) || has(self.sha256)'
                  message: a url requires the sha256 of its file
              training:
                description: 'How a learner trains in one task. For example: {epochs: 2, batchSize: 64, learningRate: ''0.01''}'
                properties:
                  epochs:
                    maximum: 10000
                    minimum: 1
                    type: integer
                    description: 'Number of passes over the learner''s own training examples. Default: 1, unless steps is
                      set.'
                  steps:
                    maximum: 1000000000
                    minimum: 1
                    type: integer
                    description: Number of batches to train on instead of whole epochs, the same for every learner.
                  batchSize:
                    default: 32
                    description: Number of examples per optimiser step.
                    maximum: 1000000
                    minimum: 1
                    type: integer
                  learningRate:
                    default: '0.05'
                    description: Step size of the learners' optimiser, as a decimal string.
                    maxLength: 24
                    pattern: ^[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                    type: string
                  proximalMu:
                    default: '0'
                    description: 'FedProx (arXiv 1812.06127): weight mu of the penalty mu / 2 · |w - w_global|², which is
                      added to each learner''s loss and keeps the weights close to the global model that training started
                      from. 0 disables it.'
                    maxLength: 24
                    pattern: ^[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                    type: string
                  seed:
                    maximum: 2147483647
                    minimum: 0
                    type: integer
                    description: Seed of the initial weights, the order of batches and dropout. It also replaces every seed
                      that is 0 in selection, aggregation and a simulation's population. Set another one to repeat an experiment
                      independently. It never decides the noise or the samples of differential privacy. External sites follow
                      it fully only with `metisfl join --fixed-seeds`. A new local run or simulation uses 0 if it is not set.
                  gradientSteps:
                    description: Makes the model hardly depend on how the examples are divided among the sites. After some
                      rounds of local training, each learner sends the gradient of all its examples, with a little noise,
                      and the controller takes one step of the optimiser SOAP (arXiv 2409.11321) with their mean. The noise
                      is not differential privacy. The steps need TorchLearner, and a site's policy must allow them. A learner
                      that cannot take them is refused. If another setting rules them out, all rounds train locally.
                    properties:
                      localRounds:
                        default: 10
                        description: Number of rounds of local training before the first step. termination.plateau counts
                          only later versions, and ends no run before the 20th step.
                        maximum: 1000000
                        minimum: 0
                        type: integer
                      learningRate:
                        default: '0.02'
                        description: About the largest change of a parameter in a step. It falls to a tenth during the last
                          third of the steps that termination.maxRounds leaves.
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                      count:
                        maximum: 1000000
                        minimum: 1
                        type: integer
                        description: Number of steps, after which the learners train locally again, to fine-tune a pretrained
                          network whose head the steps have trained. termination.plateau then begins with the last step's
                          version. If a site does not allow fine-tuning, the run is complete at that version. By default,
                          the steps go on until the end.
                    type: object
                type: object
                default:
                  batchSize: 32
                  learningRate: '0.05'
                  proximalMu: '0'
                x-kubernetes-validations:
                - rule: '!(has(self.epochs) && has(self.steps))'
                  message: set epochs or steps, not both
                - rule: has(self.seed) == has(oldSelf.seed) && (!has(self.seed) || self.seed == oldSelf.seed)
                  message: seed is fixed when the federation is created; to change it, create another federation
                - rule: has(self.gradientSteps) == has(oldSelf.gradientSteps) && (!has(self.gradientSteps) || self.gradientSteps
                    == oldSelf.gradientSteps)
                  message: gradientSteps is fixed when the federation is created; to change it, create another federation
              evaluation:
                description: 'How the global model is evaluated, and which version is kept as the best. Learners evaluate
                  on their held-out examples. Learner groups with role Evaluator evaluate every version. For example: {everyRounds:
                  5}'
                properties:
                  everyRounds:
                    default: 1
                    description: Evaluate every n-th model version. The last version is always evaluated. With protocol Asynchronous,
                      all learners evaluate the same version, each after its current task; versions created in the meantime
                      are skipped.
                    maximum: 1000000
                    minimum: 1
                    type: integer
                  allLearners:
                    type: boolean
                    description: If a round selects only some learners, all connected learners still evaluate the version
                      before it. Each of them downloads that version, and the round waits for their metrics. By default, only
                      the selected learners evaluate.
                  localBaseline:
                    default: false
                    description: Each learner also trains a second model on its own data alone, and evaluates it on the same
                      held-out examples. This shows how much the federation improves on training alone. Training takes twice
                      as long.
                    type: boolean
                  evaluatorWaitSeconds:
                    maximum: 86400
                    minimum: 0
                    type: integer
                    description: How long the federation waits at its end for evaluators to report on the last version and
                      on the result. By default, it waits for as long as they are working.
                  best:
                    description: Keep the version with the best value of a metric, in addition to the latest ones. By default,
                      the metric is that of termination.plateau, or else that of termination.targetMetric.
                    properties:
                      metric:
                        description: Name of the metric, as reported by the learner's `evaluate`.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                        type: string
                      goal:
                        enum: &id002
                        - Maximise
                        - Minimise
                        type: string
                        description: 'Maximise: higher is better, as for accuracy. Minimise: lower is better, as for loss.'
                      source:
                        enum: &id001
                        - Learners
                        - Evaluators
                        type: string
                        default: Learners
                        description: 'Whose metrics are used: those of the learners, or those of learner groups with role
                          Evaluator.'
                    required:
                    - metric
                    - goal
                    type: object
                type: object
                default:
                  everyRounds: 1
                  localBaseline: false
              topology:
                description: 'Who aggregates the learners'' updates. For example: {type: Swarm, swarm: {mergeDeadlineSeconds:
                  300}}'
                properties:
                  type:
                    enum:
                    - Central
                    - Swarm
                    type: string
                    default: Central
                    description: 'Central: the controller aggregates. Swarm: the learners take turns to aggregate. They share
                      a model key, and the controller only schedules rounds and passes on encrypted models.'
                  swarm:
                    description: In a swarm, a learner merges each round's updates instead of the controller. These settings
                      say which learners may merge, and how long they may take.
                    properties:
                      mergeGroups:
                        items:
                          maxLength: 20
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        maxItems: 100
                        minItems: 1
                        type: array
                        description: Learner groups whose learners take turns to merge. By default, all groups that train.
                          A learner that merges reads the updates of the others, and needs a fast connection.
                      mergeDeadlineSeconds:
                        maximum: 604800
                        minimum: 1
                        type: integer
                        description: Time limit for downloading a round's updates and uploading their mean. If a learner exceeds
                          it, the next learner takes over. By default, it is 600 seconds, and is extended for as long as the
                          transfers advance.
                    type: object
                type: object
                default:
                  type: Central
                x-kubernetes-validations:
                - rule: '!has(self.swarm) || self.type == ''Swarm'''
                  message: swarm requires type Swarm
                - rule: has(self.type) == has(oldSelf.type) && (!has(self.type) || self.type == oldSelf.type)
                  message: type is fixed when the federation is created; to change it, create another federation
              protocol:
                description: 'When learners train, and when their updates are aggregated. Only the settings of the chosen
                  type are allowed. For example: {type: Synchronous, synchronous: {quorumPercent: 80, roundDeadlineSeconds:
                  600}}'
                properties:
                  type:
                    enum:
                    - Synchronous
                    - SemiSynchronous
                    - Asynchronous
                    type: string
                    default: Synchronous
                    description: 'Synchronous: training runs in rounds, and all participants of a round start from the same
                      version. SemiSynchronous: the same, but all participants train for about the same time. Asynchronous:
                      learners train at their own pace, and updates are aggregated as they arrive.'
                  synchronous:
                    description: 'For type Synchronous: how many updates a round waits for and for how long, what happens
                      to late updates, and whether learners train for the next round in advance.'
                    properties:
                      quorumPercent:
                        description: 'Percentage of a round''s participants, rounded up, whose updates are sufficient if the
                          others are lost or late. Learners that overSelect adds are not counted. Default: 100.'
                        maximum: 100
                        minimum: 1
                        type: integer
                      roundDeadlineSeconds:
                        maximum: 604800
                        minimum: 1
                        type: integer
                        description: Time limit for a round. At the deadline, the round closes if a quorum of updates has
                          arrived. Otherwise it gets another attempt, with replacements for the missing learners if there
                          are any. After three attempts the federation fails. The deadline does not run while the quorum needs
                          absent sites, or pods that cannot run. By default, it is 600 seconds, and is extended for as long
                          as the quorum needs learners that are working.
                      overSelect:
                        description: 'Number of learners to select in addition to those needed. The round closes as soon as
                          the needed number of updates has arrived; lateUpdates sets what happens to the remaining learners.
                          Default: 0.'
                        maximum: 10000
                        minimum: 0
                        type: integer
                      lateUpdates:
                        enum:
                        - Drop
                        - NextRound
                        type: string
                        description: 'What happens to learners that are still training when the round closes. Drop: they stop
                          and take part in the next round. NextRound: they continue, and their updates count in the next round
                          with full weight; an update that misses that round too is dropped. A learner that takes more than
                          twice as long as a round never contributes with either value. Default: Drop.'
                      overlap:
                        type: boolean
                        description: 'Each learner trains for the next round while its update and the next version are transferred.
                          It starts from the last version that it has received, plus its own last update. On slow network
                          links, rounds take less time, but training needs somewhat more rounds. Default: false.'
                    type: object
                  semiSynchronous:
                    description: 'For type SemiSynchronous: every learner trains for about as long as the slowest one, so
                      faster learners process more batches.'
                    properties:
                      lambda:
                        description: 'Training time of a round, as a multiple of the time that the slowest learner needs for
                          one epoch. The time is at most roundDeadlineSeconds, if that is set. A learner trains for one epoch
                          in its first round, and after a restart of the controller. Each learner trains on as many whole
                          batches as fit into this time, and at least one. Default: 1.'
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                      recomputeEveryRounds:
                        description: 'Number of rounds after which the training time and each learner''s number of batches
                          are recomputed from the latest timings. Default: 1.'
                        maximum: 1000000
                        minimum: 1
                        type: integer
                      quorumPercent:
                        description: 'Percentage of a round''s participants, rounded up, whose updates are sufficient if the
                          others are lost or late. Default: 100.'
                        maximum: 100
                        minimum: 1
                        type: integer
                      roundDeadlineSeconds:
                        maximum: 604800
                        minimum: 1
                        type: integer
                        description: Time limit for a round. At the deadline, the round closes if a quorum of updates has
                          arrived. Otherwise it gets another attempt, with replacements for the missing learners if there
                          are any. After three attempts the federation fails. The deadline does not run while the quorum needs
                          absent sites, or pods that cannot run. By default, it is 600 seconds, and is extended for as long
                          as the quorum needs learners that are working.
                    type: object
                  asynchronous:
                    description: 'For type Asynchronous: updates are added to the global model as they arrive, one or several
                      per version. Fields that count rounds, such as termination.maxRounds, count model versions instead.'
                    properties:
                      bufferSize:
                        description: 'Number of updates that make a new version. With differential privacy, a version has
                          at most as many updates as there are learners. Default: 1.'
                        maximum: 10000
                        minimum: 1
                        type: integer
                      mixing:
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|1(\.0{1,12})?|[1-9](\.[0-9]{1,12})?[eE]-(0?[1-9]|1[0-2]))$
                        type: string
                        description: 'Selects the published formulas, in which a learner''s influence grows with its speed.
                          The value says how far a new version moves towards updates that are not stale, above 0 and at most
                          1. Let x be the newest version, and s(τ) the weight for an update''s staleness. With bufferSize
                          1, the next version is (1 - α)·x + α·x_k, where x_k is the learner''s model and α = mixing·s(τ)
                          (FedAsync, arXiv 1903.03934). With a larger buffer, it is x + mixing·Σ n_k·s(τ_k)·Δ_k / Σ n_k, where
                          n_k is the learner''s weight by aggregation.weighting (FedBuff, arXiv 2106.06639). Default if staleness
                          is set: 0.6.'
                      staleness:
                        description: 'Selects the published formulas, and says how the weight of an update decreases with
                          its staleness, the number of model versions created since the version it was trained from. Default
                          if mixing is set: type Polynomial, exponent 0.5.'
                        properties:
                          type:
                            enum:
                            - Constant
                            - Polynomial
                            - Hinge
                            type: string
                            description: 'Weight of an update that is τ versions old. Constant: 1. Polynomial: (1 + τ)^-exponent.
                              Hinge: 1 up to τ = b, then 1 / (a·(τ - b) + 1). Default: Polynomial.'
                          exponent:
                            maxLength: 24
                            pattern: ^[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                            type: string
                            description: 'For type Polynomial: the exponent. Default: 0.5.'
                          a:
                            maxLength: 24
                            pattern: ^[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                            type: string
                            description: 'For type Hinge: how quickly the weight decreases. Default: 10.'
                          b:
                            maximum: 1000
                            minimum: 0
                            type: integer
                            description: 'For type Hinge: staleness up to which updates have their full weight. Default: 4.'
                        type: object
                        x-kubernetes-validations:
                        - rule: '!has(self.exponent) || !has(self.type) || self.type == ''Polynomial'''
                          message: staleness.exponent is for type Polynomial only
                        - rule: '!has(self.a) || has(self.type) && self.type == ''Hinge'''
                          message: staleness.a is for type Hinge only
                        - rule: '!has(self.b) || has(self.type) && self.type == ''Hinge'''
                          message: staleness.b is for type Hinge only
                      maxStaleness:
                        maximum: 1000
                        minimum: 0
                        type: integer
                        description: Maximum staleness of an update. Older updates are dropped with a warning, and their learners
                          start again from the newest version. The staleness of a punctual update is about the number of learners
                          divided by bufferSize. By default there is no limit.
                      roundDeadlineSeconds:
                        maximum: 604800
                        minimum: 1
                        type: integer
                        description: If no update arrives for this long, idle learners are asked again. After three such periods
                          the federation fails. Others wait for a learner, and reserve its share, for at most three such periods
                          after it began to train. By default, a period is 600 seconds, and these limits do not apply to a
                          learner that is working.
                    type: object
                    x-kubernetes-validations:
                    - rule: has(self.bufferSize) == has(oldSelf.bufferSize) && (!has(self.bufferSize) || self.bufferSize ==
                        oldSelf.bufferSize)
                      message: bufferSize is fixed when the federation is created; to change it, create another federation
                type: object
                default:
                  type: Synchronous
                x-kubernetes-validations:
                - rule: ((!has(self.synchronous) || self.type == 'Synchronous') && (!has(self.semiSynchronous) || self.type
                    == 'SemiSynchronous')) && (!has(self.asynchronous) || self.type == 'Asynchronous')
                  message: of the fields synchronous, semiSynchronous and asynchronous, set only the one that matches protocol.type
                - rule: has(self.type) == has(oldSelf.type) && (!has(self.type) || self.type == oldSelf.type)
                  message: type is fixed when the federation is created; to change it, create another federation
              selection:
                description: 'Which learners take part in a round. Only the settings of the chosen type are allowed. For example:
                  {type: Random, random: {fraction: ''0.5'', seed: 7}, minLearners: 2}'
                properties:
                  type:
                    enum:
                    - All
                    - Random
                    - RoundRobin
                    - PowerOfChoice
                    - PerGroup
                    - Poisson
                    - Custom
                    type: string
                    default: All
                    description: 'All: every learner that is ready. Random: a fraction of them, drawn again for each round.
                      RoundRobin: a fixed number of learners, in turn. PowerOfChoice: the learners with the highest loss among
                      candidates drawn by data size (arXiv 2010.01243). PerGroup: a fixed number of learners from each learner
                      group. Poisson: each learner is drawn independently and in secret; only for privacy.differentialPrivacy
                      with unit Learner. Custom: your own class. A restarted controller selects the same learners again, except
                      with Poisson. PowerOfChoice may also select other learners after a restart, because the controller then
                      knows only the training metrics.'
                  random:
                    description: Required for type Random, which selects a random fraction of the learners for each round.
                    properties:
                      fraction:
                        description: Fraction of the ready learners to select, rounded up. Above 0 and at most 1, as a decimal
                          string.
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|1(\.0{1,12})?|[1-9](\.[0-9]{1,12})?[eE]-(0?[1-9]|1[0-2]))$
                        type: string
                      seed:
                        description: 'Seed of the random selection. The same seed always selects the same learners. Default:
                          0.'
                        maximum: 2147483647
                        minimum: 0
                        type: integer
                    required:
                    - fraction
                    type: object
                  roundRobin:
                    description: Required for type RoundRobin, in which learners take turns.
                    properties:
                      learners:
                        description: Number of learners per round. Those that have waited longest since their last round are
                          selected.
                        maximum: 100000
                        minimum: 1
                        type: integer
                    required:
                    - learners
                    type: object
                  powerOfChoice:
                    description: Required for type PowerOfChoice, which draws candidates at random and selects those with
                      the highest loss.
                    properties:
                      candidates:
                        description: Number of candidates to draw. Must not be less than learners.
                        maximum: 100000
                        minimum: 1
                        type: integer
                      learners:
                        description: 'Number of learners per round: the candidates with the highest last known value of the
                          metric.'
                        maximum: 100000
                        minimum: 1
                        type: integer
                      metric:
                        description: 'Name of the metric, as reported by the learner''s `evaluate` or `train`. It must be
                          lower for better models. The last value that a learner reported counts, regardless of its age. Learners
                          without one are selected first. Default: loss.'
                        maxLength: 63
                        minLength: 1
                        pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                        type: string
                      seed:
                        description: 'Seed for drawing the candidates. Default: 0.'
                        maximum: 2147483647
                        minimum: 0
                        type: integer
                    required:
                    - candidates
                    - learners
                    type: object
                    x-kubernetes-validations:
                    - rule: self.candidates >= self.learners
                      message: powerOfChoice.candidates must not be less than powerOfChoice.learners
                  perGroup:
                    description: Required for type PerGroup, which selects a fixed number of learners from each learner group.
                    properties:
                      learners:
                        description: Number of learners to select from each group, in turn. From a smaller group, all learners
                          are selected.
                        maximum: 100000
                        minimum: 1
                        type: integer
                    required:
                    - learners
                    type: object
                  poisson:
                    description: Required for type Poisson, which selects each learner independently with a given probability.
                    properties:
                      probability:
                        description: Probability with which a ready learner takes part in a round. Above 0 and at most 1,
                          as a decimal string.
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|1(\.0{1,12})?|[1-9](\.[0-9]{1,12})?[eE]-(0?[1-9]|1[0-2]))$
                        type: string
                      waitForDeadline:
                        type: boolean
                        description: 'Whether each round lasts for roundDeadlineSeconds, even if all participants have answered.
                          Otherwise, someone who watches when versions appear can tell whether a slow learner was drawn. Default:
                          false.'
                    required:
                    - probability
                    type: object
                  custom:
                    description: Required for type Custom, in which your own class selects the learners.
                    properties:
                      entrypoint:
                        description: Python class, as module:Class. It is part of the controller image or of the ConfigMap
                          in controller.sourceRef.
                        maxLength: 253
                        pattern: ^[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)*:[A-Za-z_][A-Za-z0-9_]*$
                        type: string
                      parameters:
                        description: Strings that the class reads from self.parameters.
                        maxProperties: 64
                        type: object
                        additionalProperties:
                          maxLength: 1024
                          type: string
                      seed:
                        description: 'Seed of self.random, together with the number of the round. Default: 0.'
                        maximum: 2147483647
                        minimum: 0
                        type: integer
                      learners:
                        description: Number of learners per round.
                        maximum: 100000
                        minimum: 1
                        type: integer
                    required:
                    - entrypoint
                    - learners
                    type: object
                  minLearners:
                    maximum: 100000
                    minimum: 1
                    type: integer
                    description: Number of learners that must be ready before a round starts. By default, the quorum of a
                      round with all learners, except for sites that have left for good.
                type: object
                default:
                  type: All
                x-kubernetes-validations:
                - rule: has(self.random) == (self.type == 'Random')
                  message: random is required for type Random, and not allowed for other types
                - rule: has(self.roundRobin) == (self.type == 'RoundRobin')
                  message: roundRobin is required for type RoundRobin, and not allowed for other types
                - rule: has(self.powerOfChoice) == (self.type == 'PowerOfChoice')
                  message: powerOfChoice is required for type PowerOfChoice, and not allowed for other types
                - rule: has(self.perGroup) == (self.type == 'PerGroup')
                  message: perGroup is required for type PerGroup, and not allowed for other types
                - rule: has(self.poisson) == (self.type == 'Poisson')
                  message: poisson is required for type Poisson, and not allowed for other types
                - rule: has(self.custom) == (self.type == 'Custom')
                  message: custom is required for type Custom, and not allowed for other types
              aggregation:
                description: 'How updates are combined into the next global model. For example: {rule: FedAvg, serverOptimizer:
                  {type: Adam, learningRate: ''0.1''}}'
                properties:
                  rule:
                    enum:
                    - FedAvg
                    - FedStride
                    - FedNova
                    - FedRec
                    - Scaffold
                    - Median
                    - TrimmedMean
                    - Krum
                    - MultiKrum
                    - Bulyan
                    - GeometricMedian
                    - CenteredClip
                    - Custom
                    type: string
                    default: FedAvg
                    description: 'FedAvg: the weighted mean of the participants'' models (arXiv 1602.05629). FedStride: the
                      same, with a limit on the number of models in memory. FedNova: the mean of normalised updates, for learners
                      that take different numbers of local steps (arXiv 2007.07481). FedRec: the mean of every learner''s
                      latest model, from whichever round; these models are stored on the controller''s volume. Scaffold: FedAvg
                      in which learners correct their steps with control variates to reduce client drift (arXiv 1910.06378);
                      the learners must support this. Custom: your own class. The other rules are robust against malicious
                      learners. Median and TrimmedMean: the median or trimmed mean of each parameter (arXiv 1803.01498). Krum
                      and MultiKrum: the updates closest to the others (NeurIPS 2017). Bulyan: a trimmed mean of the updates
                      that Krum selects (arXiv 1802.07927). GeometricMedian: the point with the smallest sum of distances
                      to the updates (arXiv 1912.13445). CenteredClip: the mean of updates that are clipped around their centre
                      (arXiv 2012.10333).'
                  fedStride:
                    description: For rule FedStride, which averages the models while holding only a limited number of them
                      in memory.
                    properties:
                      models:
                        default: 1
                        description: Maximum number of models that are held in memory and aggregated in one pass.
                        maximum: 64
                        minimum: 1
                        type: integer
                    type: object
                  fedNova:
                    description: For rule FedNova, which normalises the updates of learners that take different numbers of
                      steps.
                    properties:
                      localMomentum:
                        default: '0'
                        description: Momentum of the learners' SGD, at least 0 and below 1. The normalisation ignores FedProx's
                          penalty, which is a good approximation if proximalMu · learningRate · steps is small.
                        maxLength: 24
                        pattern: ^(0(\.[0-9]{1,12})?|[0-9](\.[0-9]{1,12})?[eE]-(0?[1-9]|1[0-2]))$
                        type: string
                    type: object
                  fedRec:
                    description: For rule FedRec, which averages the most recent model of every learner.
                    properties:
                      recomputeEvery:
                        default: 1000
                        description: Number of replaced models after which the sums are recomputed from the learners' latest
                          models. They are recomputed earlier if values were much larger before, and in every round if aggregation
                          is deterministic.
                        maximum: 1000000
                        minimum: 1
                        type: integer
                    type: object
                  trimmedMean:
                    description: For rule TrimmedMean, which averages each parameter without its highest and lowest values.
                    properties:
                      fraction:
                        default: '0.2'
                        description: Fraction of each parameter's values to discard at each end, rounded up. Set it to the
                          fraction of malicious learners to tolerate. Must be below 0.5.
                        maxLength: 24
                        pattern: ^(0(\.[0-4][0-9]{0,11})?|[0-4](\.[0-9]{1,12})?[eE]-0?1|[0-9](\.[0-9]{1,12})?[eE]-(0?[2-9]|1[0-2]))$
                        type: string
                    type: object
                  krum:
                    description: For rule Krum, which selects a single update. Given K updates, of which f may be malicious,
                      Krum selects the update with the smallest sum of squared distances to its K - f - 2 nearest neighbours.
                    properties:
                      byzantine:
                        default: 1
                        description: Number of malicious learners per round to tolerate, f. A round needs 2·f + 3 updates.
                        maximum: 10000
                        minimum: 0
                        type: integer
                    type: object
                  multiKrum:
                    description: For rule MultiKrum, which averages the best-ranked updates. Like Krum, it ranks the updates
                      by how close they are to their nearest neighbours.
                    properties:
                      byzantine:
                        default: 1
                        description: Number of malicious learners per round to tolerate, f. A round needs 2·f + 3 updates.
                        maximum: 10000
                        minimum: 0
                        type: integer
                      select:
                        maximum: 100000
                        minimum: 1
                        type: integer
                        description: Number of updates to choose. The maximum, and the default, is all but f.
                    type: object
                  bulyan:
                    description: For rule Bulyan, which combines Krum with a trimmed mean. Given K updates, of which f may
                      be malicious, Bulyan applies the Krum rule repeatedly to select K - 2f of them. For each parameter,
                      it then averages the K - 4f selected values that are closest to the median.
                    properties:
                      byzantine:
                        default: 1
                        description: Number of malicious learners per round to tolerate, f. A round needs 4·f + 3 updates.
                        maximum: 10000
                        minimum: 0
                        type: integer
                    type: object
                  geometricMedian:
                    description: For rule GeometricMedian, which moves the global model by the vector that has the smallest
                      weighted sum of distances to the updates.
                    properties:
                      iterations:
                        default: 32
                        description: Number of iterations of Weiszfeld's algorithm.
                        maximum: 1000
                        minimum: 1
                        type: integer
                      smoothing:
                        default: '0.000001'
                        description: Minimum distance used for the weights. Smaller distances are replaced by it, so that
                          no update gets an infinite weight.
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                    type: object
                  centeredClip:
                    description: For rule CenteredClip, which estimates the centre of the updates iteratively. In each iteration,
                      each update's difference from the centre is clipped to a norm of at most `radius`, and the mean of these
                      differences is added to the centre. The final centre is added to the global model.
                    properties:
                      radius:
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                        description: Maximum L2 distance of an update from the centre. Updates that are farther away are clipped
                          to it. By default, the median distance, recomputed in each iteration.
                      iterations:
                        default: 10
                        description: Number of times that the centre is recomputed.
                        maximum: 1000
                        minimum: 1
                        type: integer
                    type: object
                  custom:
                    description: For rule Custom, in which your own class aggregates the updates. That rule requires this
                      field.
                    properties:
                      entrypoint:
                        description: Python class, as module:Class. It is part of the controller image or of the ConfigMap
                          in controller.sourceRef.
                        maxLength: 253
                        pattern: ^[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)*:[A-Za-z_][A-Za-z0-9_]*$
                        type: string
                      parameters:
                        description: Strings that the class reads from self.parameters.
                        maxProperties: 64
                        type: object
                        additionalProperties:
                          maxLength: 1024
                          type: string
                      seed:
                        default: 0
                        description: Seed of self.random, together with the number of the round.
                        maximum: 2147483647
                        minimum: 0
                        type: integer
                      minUpdates:
                        default: 1
                        description: Minimum number of updates in a round, whatever the quorum.
                        maximum: 100000
                        minimum: 1
                        type: integer
                    required:
                    - entrypoint
                    type: object
                  weighting:
                    enum:
                    - TrainingExamples
                    - CompletedBatches
                    - Participants
                    type: string
                    default: TrainingExamples
                    description: 'Weight of each update. TrainingExamples: the number of examples it was trained on. CompletedBatches:
                      the number of batches it was trained on. Participants: the same for all. Median, TrimmedMean, Krum,
                      MultiKrum, Bulyan and CenteredClip always use the same weight for all.'
                  deterministic:
                    default: false
                    description: Add updates in the order of the learners instead of their order of arrival, so that the same
                      updates always produce the same model, bit for bit. Updates that arrive out of order wait in memory,
                      or on disk if the memory is needed for other data. In this mode, masked updates keep 32 bits with any
                      codec, because rounding to 16 bits is random.
                    type: boolean
                  serverOptimizer:
                    description: How the mean of the updates changes the global model. Optimisers use that mean as a gradient.
                      They apply to trainable floating-point tensors. The optimiser's state is stored with each model version.
                    properties:
                      type:
                        enum:
                        - None
                        - Momentum
                        - Adam
                        - Yogi
                        - Adagrad
                        type: string
                        default: None
                        description: 'None: the mean is the next global model. Momentum: FedAvgM (arXiv 1909.06335); with
                          momentum 0, a plain server learning rate. Adam, Yogi, Adagrad: an adaptive step size for each parameter
                          (arXiv 2003.00295). With the mean update Δ and the learningRate η, Momentum sets m = momentum·m
                          + Δ, and takes the step η·m, or η·(momentum·m + Δ) with nesterov. The others set m = beta1·m + (1
                          - beta1)·Δ, and take the step η·m / (√v + tau). Adagrad sets v = v + Δ², Adam v = beta2·v + (1 -
                          beta2)·Δ², and Yogi v = v - (1 - beta2)·Δ²·sign(v - Δ²). m starts at 0 and v at tau², without bias
                          correction. m and v each take 4 bytes per parameter.'
                      learningRate:
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                        description: 'Server learning rate. Default: 1 for Momentum, 0.1 for the others.'
                      schedule:
                        enum:
                        - Constant
                        - Falling
                        type: string
                        description: 'Constant, the default: each round has learningRate. Falling: the rate falls in a straight
                          line to 0 after termination.maxRounds. If learners add noise for differential privacy, it is also
                          lower the more noise there is for their number of examples, so that one learningRate suits any budget
                          and any amount of data.'
                      momentum:
                        maxLength: 24
                        pattern: ^(0(\.[0-9]{1,12})?|[0-9](\.[0-9]{1,12})?[eE]-(0?[1-9]|1[0-2]))$
                        type: string
                        description: 'For Momentum: momentum factor, at least 0 and below 1. Default: 0.9.'
                      nesterov:
                        type: boolean
                        description: 'For Momentum: use Nesterov momentum. With learningRate 0.7, this is the outer optimiser
                          of DiLoCo (arXiv 2311.08105). Default: false.'
                      beta1:
                        maxLength: 24
                        pattern: ^(0(\.[0-9]{1,12})?|[0-9](\.[0-9]{1,12})?[eE]-(0?[1-9]|1[0-2]))$
                        type: string
                        description: 'For Adam, Yogi and Adagrad: decay rate of the first moment, at least 0 and below 1.
                          Default: 0.9.'
                      beta2:
                        maxLength: 24
                        pattern: ^(0(\.[0-9]{1,12})?|[0-9](\.[0-9]{1,12})?[eE]-(0?[1-9]|1[0-2]))$
                        type: string
                        description: 'For Adam and Yogi: decay rate of the second moment, at least 0 and below 1. Default:
                          0.99.'
                      tau:
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                        description: 'For Adam, Yogi and Adagrad: constant that is added to the square root of the second
                          moment, like epsilon in Adam. Smaller values make the step sizes more adaptive. Default: 0.001.'
                    type: object
                    default:
                      type: None
                    x-kubernetes-validations:
                    - rule: '!has(self.learningRate) || self.type in [''Momentum'', ''Adam'', ''Yogi'', ''Adagrad'']'
                      message: learningRate is for types Momentum, Adam, Yogi, Adagrad only
                    - rule: '!has(self.schedule) || self.type in [''Momentum'', ''Adam'', ''Yogi'', ''Adagrad'']'
                      message: schedule is for types Momentum, Adam, Yogi, Adagrad only
                    - rule: '!has(self.momentum) || self.type in [''Momentum'']'
                      message: momentum is for type Momentum only
                    - rule: '!has(self.beta1) || self.type in [''Adam'', ''Yogi'', ''Adagrad'']'
                      message: beta1 is for types Adam, Yogi, Adagrad only
                    - rule: '!has(self.beta2) || self.type in [''Adam'', ''Yogi'']'
                      message: beta2 is for types Adam, Yogi only
                    - rule: '!has(self.tau) || self.type in [''Adam'', ''Yogi'', ''Adagrad'']'
                      message: tau is for types Adam, Yogi, Adagrad only
                    - rule: '!has(self.nesterov) || self.type in [''Momentum'']'
                      message: nesterov is for type Momentum only
                  clipNorm:
                    maxLength: 24
                    pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                    type: string
                    description: Maximum L2 norm of an update over the trainable floating-point tensors. Larger updates are
                      scaled down to it before they are added. By default updates are not clipped.
                  keepUpdates:
                    default: 0
                    description: Number of latest updates of each learner to keep on the controller's volume for inspection.
                      Each is as large as the model. If the disk is full, updates are not kept and training continues.
                    maximum: 100
                    minimum: 0
                    type: integer
                type: object
                default:
                  rule: FedAvg
                  weighting: TrainingExamples
                  deterministic: false
                  serverOptimizer:
                    type: None
                  keepUpdates: 0
                x-kubernetes-validations:
                - rule: '!has(self.fedStride) || self.rule == ''FedStride'''
                  message: fedStride is for rule FedStride only
                - rule: '!has(self.fedNova) || self.rule == ''FedNova'''
                  message: fedNova is for rule FedNova only
                - rule: '!has(self.fedRec) || self.rule == ''FedRec'''
                  message: fedRec is for rule FedRec only
                - rule: '!has(self.trimmedMean) || self.rule == ''TrimmedMean'''
                  message: trimmedMean is for rule TrimmedMean only
                - rule: '!has(self.krum) || self.rule == ''Krum'''
                  message: krum is for rule Krum only
                - rule: '!has(self.multiKrum) || self.rule == ''MultiKrum'''
                  message: multiKrum is for rule MultiKrum only
                - rule: '!has(self.bulyan) || self.rule == ''Bulyan'''
                  message: bulyan is for rule Bulyan only
                - rule: '!has(self.geometricMedian) || self.rule == ''GeometricMedian'''
                  message: geometricMedian is for rule GeometricMedian only
                - rule: '!has(self.centeredClip) || self.rule == ''CenteredClip'''
                  message: centeredClip is for rule CenteredClip only
                - rule: '!has(self.custom) || self.rule == ''Custom'''
                  message: custom is for rule Custom only
                - rule: '!(self.rule == ''Custom'') || has(self.custom)'
                  message: rule Custom requires custom.entrypoint, the class of your rule
                - rule: '!has(self.custom) || self.serverOptimizer.type == ''None'' && !has(self.clipNorm)'
                  message: serverOptimizer and clipNorm cannot be used with rule Custom, whose class computes the whole step
                - rule: '!(self.rule in [''Median'', ''TrimmedMean'', ''Krum'', ''MultiKrum'', ''Bulyan'', ''CenteredClip'',
                    ''GeometricMedian'']) || self.serverOptimizer.type == ''None'' && !has(self.clipNorm)'
                  message: serverOptimizer and clipNorm are for rules that use the mean of all updates, and not for Median,
                    TrimmedMean, Krum, MultiKrum, Bulyan, CenteredClip, GeometricMedian
                - rule: '!(self.rule in [''Median'', ''TrimmedMean'', ''Krum'', ''MultiKrum'', ''Bulyan'', ''CenteredClip'']
                    && self.weighting == ''CompletedBatches'')'
                  message: 'weighting CompletedBatches is not allowed for Median, TrimmedMean, Krum, MultiKrum, Bulyan, CenteredClip:
                    these rules give all updates the same weight, because attackers could claim any weight'
              transport:
                description: 'How models are encoded and compressed for transfer. For example: {codec: Int8, compression:
                  {type: Zstd, level: 3}}'
                properties:
                  codec:
                    enum:
                    - Float32
                    - BFloat16
                    - Float16
                    - Int8
                    - Int4
                    - TopK
                    type: string
                    default: Float32
                    description: 'Float32: tensors in their own dtype, without loss. The other codecs reduce the size of trainable
                      floating-point tensors, and learners then send the changes made by training instead of whole models.
                      BFloat16, Float16: 16 bits per value. Int8: 8 bits per value, and a scale for every 64 values. Int4:
                      the same with 4 bits; learners receive the difference to the model that they hold, and the controller
                      carries the rounding over to the next round. TopK: only the largest changes; the rest is carried over
                      to the next round, and learners receive models in Float32. With masks, the codec applies to downloads,
                      TopK is refused, and updates take 16 bits per value unless the codec is Float32.'
                  topK:
                    description: 'For codec TopK: how much of each update is sent.'
                    properties:
                      fraction:
                        default: '0.1'
                        description: Fraction of the values to send, above 0 and at most 1, as a decimal string. 0.01 is suitable
                          for large models. The largest changes are chosen across all trainable tensors of one dtype, so layers
                          with small updates may be left out for some rounds. A learner keeps the changes that it has not
                          sent, which takes the memory of up to two more models, or four without a state directory. Losing
                          these changes costs some accuracy for a few rounds.
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|1(\.0{1,12})?|[1-9](\.[0-9]{1,12})?[eE]-(0?[1-9]|1[0-2]))$
                        type: string
                    type: object
                  compression:
                    description: Lossless compression of the encoded tensors, in chunks.
                    properties:
                      type:
                        enum:
                        - None
                        - Zstd
                        type: string
                        default: None
                        description: 'None: no compression. Zstd: Zstandard, which is useful on slow links and for models
                          with many equal values.'
                      level:
                        maximum: 19
                        minimum: 1
                        type: integer
                        description: 'For type Zstd: compression level. Higher levels are slower and compress better. Default:
                          3.'
                    type: object
                    default:
                      type: None
                    x-kubernetes-validations:
                    - rule: '!has(self.level) || self.type == ''Zstd'''
                      message: level is for type Zstd only
                type: object
                default:
                  codec: Float32
                  compression:
                    type: None
                x-kubernetes-validations:
                - rule: '!has(self.topK) || self.codec == ''TopK'''
                  message: topK is for codec TopK only
              termination:
                description: 'When the federation ends. The first condition that is met ends it. For example: {maxRounds:
                  100, targetMetric: {name: accuracy, atLeast: ''0.97''}}'
                properties:
                  maxRounds:
                    default: 10
                    description: Number of committed rounds after which the federation is complete. With protocol Asynchronous,
                      the number of model versions. Raise it to continue a federation that has reached it.
                    maximum: 1000000
                    minimum: 1
                    type: integer
                  maxDurationSeconds:
                    maximum: 31536000
                    minimum: 1
                    type: integer
                    description: Maximum wall-clock time since the first round began, including time in which the federation
                      was suspended. A round that is still open is then abandoned.
                  maxActiveSeconds:
                    maximum: 31536000
                    minimum: 1
                    type: integer
                    description: Like maxDurationSeconds, but without the time in which the federation was suspended, paused
                      or ended, or had no controller.
                  targetMetric:
                    description: End the federation when model versions reach a target value. Set exactly one of atLeast and
                      atMost.
                    properties:
                      name:
                        description: Name of the metric, as reported by the learner's `evaluate`.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                        type: string
                      atLeast:
                        maxLength: 24
                        pattern: ^-?[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                        description: Target for metrics that increase as the model improves, such as accuracy.
                      atMost:
                        maxLength: 24
                        pattern: ^-?[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                        description: Target for metrics that decrease as the model improves, such as loss.
                      patience:
                        default: 1
                        description: Number of consecutive evaluated versions that must reach the target. With protocol Asynchronous,
                          they must also span as much training as this number of synchronous versions.
                        maximum: 10000
                        minimum: 1
                        type: integer
                      source:
                        enum: *id001
                        type: string
                        default: Learners
                        description: 'Whose metrics are used. Learners: the mean over the learners'' held-out examples. Evaluators:
                          the mean over the held-out examples of learner groups with role Evaluator.'
                    required:
                    - name
                    type: object
                    x-kubernetes-validations:
                    - rule: has(self.atLeast) == !has(self.atMost)
                      message: set exactly one of atLeast and atMost
                  plateau:
                    description: End the federation when a metric stops improving.
                    properties:
                      metric:
                        description: Name of the metric, as reported by the learner's `evaluate`.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                        type: string
                      rounds:
                        default: 5
                        description: Number of consecutive evaluated versions that do not improve on the best version before
                          them. With protocol Asynchronous, their training must also be worth this number of synchronous rounds.
                        maximum: 10000
                        minimum: 1
                        type: integer
                      minDelta:
                        default: '0'
                        description: Minimum change that counts as an improvement, as a decimal string. The change must be
                          greater than this.
                        maxLength: 24
                        pattern: ^[0-9]{1,9}(\.[0-9]{1,12})?([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                      goal:
                        enum: *id002
                        type: string
                        description: 'Maximise: higher is better, as for accuracy. Minimise: lower is better, as for loss.'
                      source:
                        enum: *id001
                        type: string
                        default: Learners
                        description: 'Whose metrics are used. Learners: the mean over the learners'' held-out examples. Evaluators:
                          the mean over the held-out examples of learner groups with role Evaluator.'
                    required:
                    - metric
                    - goal
                    type: object
                  tooFewLearnersSeconds:
                    maximum: 31536000
                    minimum: 1
                    type: integer
                    description: The federation fails if, for this many seconds, too few learners are ready to start a round,
                      or an open round waits for absent learners. That round is then abandoned. By default, the federation
                      waits without a time limit.
                type: object
                default:
                  maxRounds: 10
              learnerGroups:
                description: 'Groups of learners: where they run, and how many there are. For example: [{name: silo-a, replicas:
                  4, resources: {limits: {nvidia.com/gpu: 1}}, tolerations: [{key: nvidia.com/gpu, operator: Exists}]}]'
                items:
                  description: Learners that share a site, a type of hardware or a data volume.
                  properties:
                    resources:
                      maxProperties: 64
                      type: object
                      description: 'Resource requests and limits of the container, as in a pod. For example: {limits: {nvidia.com/gpu:
                        1, memory: 16Gi}}. By default, a learner requests 50m of CPU and 512Mi of memory, and a controller
                        50m and 128Mi.'
                      x-kubernetes-preserve-unknown-fields: true
                    resourceClaims:
                      description: 'Devices that the pods claim through dynamic resource allocation, which needs Kubernetes
                        1.34 or newer. For example: [{name: gpu, resourceClaimTemplateName: one-gpu}]. The container gets
                        all of them, unless resources.claims chooses some.'
                      items:
                        description: A claim of devices, such as a GPU.
                        properties:
                          name:
                            description: Name of the claim in the pod, by which resources.claims can refer to it.
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                          resourceClaimTemplateName:
                            maxLength: 253
                            pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                            type: string
                            description: ResourceClaimTemplate in the same namespace. Each pod gets its own devices.
                          resourceClaimName:
                            maxLength: 253
                            pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                            type: string
                            description: ResourceClaim in the same namespace. All pods that name it share its devices.
                        required: &id004
                        - name
                        type: object
                      maxItems: 8
                      type: array
                      x-kubernetes-list-map-keys:
                      - name
                      x-kubernetes-list-type: map
                    env:
                      description: 'Additional environment variables for the container, such as {name: HTTPS_PROXY, value:
                        "http://proxy:3128"}.'
                      items:
                        description: An environment variable of the container.
                        properties:
                          name:
                            description: Name of the variable. Names that begin with METISFL_ are reserved.
                            maxLength: 128
                            minLength: 1
                            pattern: ^[A-Za-z_][A-Za-z0-9_.-]*$
                            type: string
                          value:
                            maxLength: 4096
                            type: string
                            description: Value of the variable. Empty if neither this nor valueFrom is set.
                          valueFrom:
                            maxProperties: 64
                            type: object
                            description: Source of the value, such as a Secret, a ConfigMap or a field, as in a pod.
                            x-kubernetes-preserve-unknown-fields: true
                        required: &id005
                        - name
                        type: object
                      maxItems: 64
                      type: array
                      x-kubernetes-list-map-keys:
                      - name
                      x-kubernetes-list-type: map
                    envFrom:
                      description: ConfigMaps and Secrets whose keys become environment variables, as in a pod.
                      items:
                        maxProperties: 64
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      maxItems: 16
                      type: array
                    volumes:
                      description: 'Additional volumes, as in a pod, such as the site''s data. For example: [{name: data,
                        persistentVolumeClaim: {claimName: scans, readOnly: true}}].'
                      items:
                        maxProperties: 64
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      maxItems: 32
                      type: array
                    volumeMounts:
                      description: Where these volumes are mounted in the container, as in a pod.
                      items:
                        maxProperties: 64
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      maxItems: 32
                      type: array
                    initContainers:
                      description: Containers that run before the main container, as in a pod, for example to download data.
                        They get the restricted security context unless they set their own.
                      items:
                        maxProperties: 64
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      maxItems: 8
                      type: array
                    nodeSelector:
                      description: Labels that a node must have to run these pods.
                      maxProperties: 32
                      type: object
                      additionalProperties:
                        maxLength: 63
                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                        type: string
                    affinity:
                      maxProperties: 64
                      type: object
                      description: Affinity rules for scheduling, as in a pod.
                      x-kubernetes-preserve-unknown-fields: true
                    tolerations:
                      description: 'Node taints that the pods tolerate, as in a pod. For example: [{key: nvidia.com/gpu, operator:
                        Exists}].'
                      items:
                        maxProperties: 64
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      maxItems: 32
                      type: array
                    topologySpreadConstraints:
                      description: How the pods are spread over nodes and zones, as in a pod. A constraint without a labelSelector
                        counts the pods of this group.
                      items:
                        maxProperties: 64
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      maxItems: 8
                      type: array
                    priorityClassName:
                      maxLength: 63
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                      description: PriorityClass of the pods.
                    runtimeClassName:
                      maxLength: 63
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                      description: RuntimeClass of the pods, such as nvidia.
                    schedulerName:
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                      type: string
                      description: Scheduler of the pods, such as volcano. By default, the cluster's default scheduler.
                    securityContext:
                      maxProperties: 64
                      type: object
                      description: 'Security context of the pods, as in a pod. Fields that you set replace the operator''s
                        values, and the other fields are kept. For example, to read a volume of a certain group: {supplementalGroups:
                        [2000]}. Containers never run as root.'
                      x-kubernetes-preserve-unknown-fields: true
                    serviceAccountName:
                      maxLength: 63
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                      description: ServiceAccount of the pods, for its image pull secrets and its cloud identity. Its token
                        is not mounted.
                    imagePullSecrets:
                      description: Secrets for pulling images.
                      items:
                        properties:
                          name:
                            description: Name of a Secret of type kubernetes.io/dockerconfigjson in the same namespace.
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                        required: &id003
                        - name
                        type: object
                      maxItems: 8
                      type: array
                    podLabels:
                      description: Additional labels for the pods.
                      maxProperties: 32
                      type: object
                      additionalProperties:
                        maxLength: 63
                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                        type: string
                    podAnnotations:
                      description: Annotations for the pods.
                      maxProperties: 32
                      type: object
                      additionalProperties:
                        maxLength: 4096
                        type: string
                    name:
                      description: Name of the group. Its learners are named <group>-<ordinal>.
                      maxLength: 20
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    role:
                      enum:
                      - Learner
                      - Evaluator
                      type: string
                      description: 'Learner: trains on its partition of the data. Evaluator: only evaluates every committed
                        model, on all held-out data. It has no partition and takes no part in rounds, and training does not
                        wait for it. If all groups are evaluators, they evaluate spec.initialModel, and the federation ends.
                        Default: Learner.'
                    replicas:
                      description: 'Number of learners. With 0, the group''s partitions of the data are kept for later. Default:
                        1.'
                      maximum: 10000
                      minimum: 0
                      type: integer
                    aggregator:
                      description: Give this group an aggregator, which combines the updates of the group's learners and sends
                        the controller one update instead of many.
                      properties:
                        learners:
                          description: Number of learners of each aggregator. They divide its partition of the data. The group's
                            other fields, such as resources, describe these learners, and replicas is the number of aggregators.
                            With protocol Asynchronous, a round of the group is complete when 1 % of its learners, and at
                            least one, have sent their updates.
                          maximum: 10000
                          minimum: 1
                          type: integer
                        levels:
                          description: Further levels of aggregators, from the top. With [4], each aggregator of the group
                            has 4 aggregators, and each of these has the learners.
                          items:
                            maximum: 100
                            minimum: 1
                            type: integer
                          maxItems: 2
                          type: array
                        resources:
                          maxProperties: 64
                          type: object
                          description: Resource requests and limits of the aggregator's container. By default, the group's
                            values for cpu, memory and ephemeral-storage. The group's controller, which runs in the same pod,
                            gets the resources of spec.controller.
                          x-kubernetes-preserve-unknown-fields: true
                        imagePullSecrets:
                          items:
                            properties:
                              name:
                                description: Name of a Secret of type kubernetes.io/dockerconfigjson in the same namespace.
                                maxLength: 63
                                minLength: 1
                                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                                type: string
                            required: *id003
                            type: object
                          maxItems: 8
                          type: array
                          description: Secrets for pulling the aggregator's image, which is the group's, in addition to those
                            of spec.controller. By default, those of the group.
                        nodeSelector:
                          maxProperties: 32
                          type: object
                          description: Labels that a node must have to run the aggregator. By default, the aggregator uses
                            the group's nodeSelector, affinity and tolerations. If the group sets none of the three, it uses
                            those of spec.controller.
                          additionalProperties:
                            maxLength: 63
                            pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                            type: string
                        affinity:
                          maxProperties: 64
                          type: object
                          description: Affinity rules for scheduling the aggregator, as in a pod.
                          x-kubernetes-preserve-unknown-fields: true
                        tolerations:
                          items:
                            maxProperties: 64
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          maxItems: 32
                          type: array
                          description: Node taints that the aggregator tolerates, as in a pod.
                      required:
                      - learners
                      type: object
                    external:
                      description: 'The learners run outside of the cluster and have no pods. Each joins with the bundle that
                        `metisfl bundle` writes. Set maxLearners instead of replicas. Default: false.'
                      type: boolean
                    maxLearners:
                      maximum: 10000
                      minimum: 1
                      type: integer
                      description: Maximum number of learners that may join an external group, and the number of data partitions
                        reserved for it. By default, a run waits for only one of them before it starts.
                    image:
                      maxLength: 512
                      minLength: 1
                      type: string
                      description: Learner image. By default, the one that the operator was installed with.
                    parameters:
                      description: Parameters for the learners of this group, in addition to spec.learner.parameters. They
                        override parameters of the same name.
                      maxProperties: 64
                      type: object
                      additionalProperties:
                        maxLength: 1024
                        type: string
                    storage:
                      description: Keep each learner's state directory on a volume of its own, so that it survives the replacement
                        of the pod. The directory holds, for example, the learner's certificate, tensors that it trains but
                        never sends, SCAFFOLD's control variates, and a record of the privacy budget spent. By default, the
                        directory is deleted with the pod. You can add storage later, which replaces the pods, but you cannot
                        remove it.
                      properties:
                        size:
                          description: 'Size of the volume. Rule Scaffold and codec TopK, for example, each store 4 bytes
                            per parameter. Default: 1Gi.'
                          maxLength: 20
                          pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                          type: string
                        storageClassName:
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                          description: StorageClass of the volume. By default, the cluster's default class. Existing volumes
                            keep their class.
                      type: object
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - rule: (has(self.external) && self.external == true) == has(self.maxLearners)
                    message: maxLearners is required for external learner groups, and not allowed for others
                  - rule: '!(has(self.external) && self.external == true) || !(((has(self.replicas) && self.replicas != 1)
                      || has(self.image) || has(self.storage) || has(self.resources) || has(self.resourceClaims) || has(self.env)
                      || has(self.envFrom) || has(self.volumes) || has(self.volumeMounts) || has(self.initContainers) || has(self.nodeSelector)
                      || has(self.affinity) || has(self.tolerations) || has(self.topologySpreadConstraints) || has(self.priorityClassName)
                      || has(self.runtimeClassName) || has(self.schedulerName) || has(self.securityContext) || has(self.serviceAccountName)
                      || has(self.imagePullSecrets) || has(self.podLabels) || has(self.podAnnotations)))'
                    message: 'an external learner group has no pods: remove replicas, image, storage, resources, resourceClaims,
                      env, envFrom, volumes, volumeMounts, initContainers, nodeSelector, affinity, tolerations, topologySpreadConstraints,
                      priorityClassName, runtimeClassName, schedulerName, securityContext, serviceAccountName, imagePullSecrets,
                      podLabels, podAnnotations'
                  - rule: (!has(self.env) || self.env.all(x, !x.name.startsWith('METISFL_')))
                    message: 'env must not set variables that begin with METISFL_: these names are reserved'
                  - rule: (!has(self.env) || self.env.all(x, !has(x.value) || !has(x.valueFrom)))
                    message: env must not set both value and valueFrom for a variable
                  - rule: (!has(self.resourceClaims) || self.resourceClaims.all(x, has(x.resourceClaimName) != has(x.resourceClaimTemplateName)))
                    message: each of resourceClaims must set either resourceClaimTemplateName or resourceClaimName
                  - rule: (!has(self.podLabels) || self.podLabels.all(x, !x.startsWith('metisfl.dev/') && !x.startsWith('app.kubernetes.io/')))
                    message: 'podLabels must not begin with metisfl.dev/ or app.kubernetes.io/: these labels are reserved'
                  - rule: (!has(self.podLabels) || self.podLabels.all(x, x.matches('^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$')))
                      && (!has(self.podAnnotations) || self.podAnnotations.all(x, x.matches('^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$')))
                      && (!has(self.nodeSelector) || self.nodeSelector.all(x, x.matches('^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$')))
                    message: podLabels, podAnnotations, nodeSelector must have keys such as 'team' or 'example.org/team'
                  - rule: has(self.aggregator) == has(oldSelf.aggregator) && (!has(self.aggregator) || has(self.aggregator.learners)
                      == has(oldSelf.aggregator.learners) && (!has(self.aggregator.learners) || self.aggregator.learners ==
                      oldSelf.aggregator.learners) && has(self.aggregator.levels) == has(oldSelf.aggregator.levels) && (!has(self.aggregator.levels)
                      || self.aggregator.levels == oldSelf.aggregator.levels))
                    message: aggregator (learners, levels) is fixed when the federation is created; to change it, create another
                      federation
                  - rule: has(self.storage) || !has(oldSelf.storage)
                    message: storage cannot be removed later; to change that, create another federation
                maxItems: 100
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              controller:
                description: 'The controller and its pod. For example: {resources: {limits: {cpu: 4, memory: 8Gi}}, memoryBudget:
                  6Gi, storage: {size: 50Gi}}'
                properties:
                  resources:
                    maxProperties: 64
                    type: object
                    description: 'Resource requests and limits of the container, as in a pod. For example: {limits: {nvidia.com/gpu:
                      1, memory: 16Gi}}. By default, a learner requests 50m of CPU and 512Mi of memory, and a controller 50m
                      and 128Mi.'
                    x-kubernetes-preserve-unknown-fields: true
                  resourceClaims:
                    description: 'Devices that the pods claim through dynamic resource allocation, which needs Kubernetes
                      1.34 or newer. For example: [{name: gpu, resourceClaimTemplateName: one-gpu}]. The container gets all
                      of them, unless resources.claims chooses some.'
                    items:
                      description: A claim of devices, such as a GPU.
                      properties:
                        name:
                          description: Name of the claim in the pod, by which resources.claims can refer to it.
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        resourceClaimTemplateName:
                          maxLength: 253
                          pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                          type: string
                          description: ResourceClaimTemplate in the same namespace. Each pod gets its own devices.
                        resourceClaimName:
                          maxLength: 253
                          pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                          type: string
                          description: ResourceClaim in the same namespace. All pods that name it share its devices.
                      required: *id004
                      type: object
                    maxItems: 8
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  env:
                    description: 'Additional environment variables for the container, such as {name: HTTPS_PROXY, value: "http://proxy:3128"}.'
                    items:
                      description: An environment variable of the container.
                      properties:
                        name:
                          description: Name of the variable. Names that begin with METISFL_ are reserved.
                          maxLength: 128
                          minLength: 1
                          pattern: ^[A-Za-z_][A-Za-z0-9_.-]*$
                          type: string
                        value:
                          maxLength: 4096
                          type: string
                          description: Value of the variable. Empty if neither this nor valueFrom is set.
                        valueFrom:
                          maxProperties: 64
                          type: object
                          description: Source of the value, such as a Secret, a ConfigMap or a field, as in a pod.
                          x-kubernetes-preserve-unknown-fields: true
                      required: *id005
                      type: object
                    maxItems: 64
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  envFrom:
                    description: ConfigMaps and Secrets whose keys become environment variables, as in a pod.
                    items:
                      maxProperties: 64
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 16
                    type: array
                  volumes:
                    description: 'Additional volumes, as in a pod, such as the site''s data. For example: [{name: data, persistentVolumeClaim:
                      {claimName: scans, readOnly: true}}].'
                    items:
                      maxProperties: 64
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                  volumeMounts:
                    description: Where these volumes are mounted in the container, as in a pod.
                    items:
                      maxProperties: 64
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                  initContainers:
                    description: Containers that run before the main container, as in a pod, for example to download data.
                      They get the restricted security context unless they set their own.
                    items:
                      maxProperties: 64
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 8
                    type: array
                  nodeSelector:
                    description: Labels that a node must have to run these pods.
                    maxProperties: 32
                    type: object
                    additionalProperties:
                      maxLength: 63
                      pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                      type: string
                  affinity:
                    maxProperties: 64
                    type: object
                    description: Affinity rules for scheduling, as in a pod.
                    x-kubernetes-preserve-unknown-fields: true
                  tolerations:
                    description: 'Node taints that the pods tolerate, as in a pod. For example: [{key: nvidia.com/gpu, operator:
                      Exists}].'
                    items:
                      maxProperties: 64
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                  topologySpreadConstraints:
                    description: How the pods are spread over nodes and zones, as in a pod. A constraint without a labelSelector
                      counts the pods of this group.
                    items:
                      maxProperties: 64
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 8
                    type: array
                  priorityClassName:
                    maxLength: 63
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                    description: PriorityClass of the pods.
                  runtimeClassName:
                    maxLength: 63
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                    description: RuntimeClass of the pods, such as nvidia.
                  schedulerName:
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                    description: Scheduler of the pods, such as volcano. By default, the cluster's default scheduler.
                  securityContext:
                    maxProperties: 64
                    type: object
                    description: 'Security context of the pods, as in a pod. Fields that you set replace the operator''s values,
                      and the other fields are kept. For example, to read a volume of a certain group: {supplementalGroups:
                      [2000]}. Containers never run as root.'
                    x-kubernetes-preserve-unknown-fields: true
                  serviceAccountName:
                    maxLength: 63
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                    description: ServiceAccount of the pods, for its image pull secrets and its cloud identity. Its token
                      is not mounted.
                  imagePullSecrets:
                    description: Secrets for pulling images.
                    items:
                      properties:
                        name:
                          description: Name of a Secret of type kubernetes.io/dockerconfigjson in the same namespace.
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                      required: *id003
                      type: object
                    maxItems: 8
                    type: array
                  podLabels:
                    description: Additional labels for the pods.
                    maxProperties: 32
                    type: object
                    additionalProperties:
                      maxLength: 63
                      pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                      type: string
                  podAnnotations:
                    description: Annotations for the pods.
                    maxProperties: 32
                    type: object
                    additionalProperties:
                      maxLength: 4096
                      type: string
                  image:
                    maxLength: 512
                    minLength: 1
                    type: string
                    description: Controller image. By default, the one that the operator was installed with.
                  sourceRef:
                    properties:
                      name:
                        description: Name of a ConfigMap in the same namespace whose keys are Python files. It is mounted
                          in the pods, on their PYTHONPATH.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                    required: *id006
                    type: object
                    description: Python code for aggregation.custom and selection.custom, in addition to the code in the image.
                      It runs with the controller's permissions, and can read its keys.
                  protectFromEviction:
                    default: false
                    description: 'Protect the pod with a PodDisruptionBudget while the federation runs, so that `kubectl drain`
                      waits for the federation to end. This only saves time: an evicted controller continues on another node
                      after its last committed round.'
                    type: boolean
                  aggregatorResources:
                    maxProperties: 64
                    type: object
                    description: Resources of the aggregator's container in the federation of a group (spec.parent). The operator
                      sets this from the parent's learnerGroups[].aggregator.resources.
                    x-kubernetes-preserve-unknown-fields: true
                  expose:
                    description: How learners outside of the cluster reach the controller's gRPC port. The REST API is never
                      exposed.
                    properties:
                      type:
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        - Ingress
                        - Gateway
                        type: string
                        default: ClusterIP
                        description: 'ClusterIP: the operator does not expose the controller; set host if you route traffic
                          to it yourself. NodePort, LoadBalancer: exposed by a Service. Ingress, Gateway: exposed by TLS passthrough,
                          which routes by the server name that learners send (SNI).'
                      host:
                        maxLength: 253
                        minLength: 1
                        pattern: ^[A-Za-z0-9]([A-Za-z0-9.:-]*[A-Za-z0-9])?$
                        type: string
                        description: 'Host name or IP address that sites connect to: that of a node, the load balancer, the
                          ingress or the gateway. For LoadBalancer, by default the address that it is assigned.'
                      port:
                        maximum: 65535
                        minimum: 1
                        type: integer
                        description: Port that sites connect to. By default, the node port for NodePort, 443 for Ingress and
                          Gateway, and 50051 for the others.
                      nodePort:
                        maximum: 65535
                        minimum: 1
                        type: integer
                        description: Node port of the Service, for types NodePort and LoadBalancer. By default, the cluster
                          chooses one.
                      annotations:
                        description: Annotations for the Service, Ingress or TLSRoute that the operator creates. They are
                          read by the load balancer, ingress or gateway implementation.
                        maxProperties: 64
                        type: object
                        additionalProperties:
                          maxLength: 4096
                          type: string
                      loadBalancerSourceRanges:
                        description: CIDR ranges that may connect to the LoadBalancer, if it supports this. By default, all.
                        items:
                          maxLength: 49
                          pattern: ^[0-9A-Fa-f.:]+/[0-9]{1,3}$
                          type: string
                        maxItems: 64
                        type: array
                      ingressClassName:
                        maxLength: 63
                        minLength: 1
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                        description: IngressClass, for type Ingress. By default, the cluster's default class.
                      gateway:
                        description: The Gateway (gateway.networking.k8s.io) whose TLS passthrough listener accepts the learners'
                          connections.
                        properties:
                          name:
                            description: Name of the Gateway.
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                          namespace:
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                            description: Namespace of the Gateway. By default, the federation's namespace.
                          sectionName:
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                            description: Name of a listener of the Gateway. By default, every listener that matches.
                        required:
                        - name
                        type: object
                    type: object
                    default:
                      type: ClusterIP
                    x-kubernetes-validations:
                    - rule: '!(self.type in [''NodePort'', ''Ingress'', ''Gateway'']) || has(self.host)'
                      message: types NodePort, Ingress and Gateway require host, the address that sites connect to
                    - rule: has(self.gateway) == (self.type == 'Gateway')
                      message: gateway is required for type Gateway, and not allowed for other types
                    - rule: '!has(self.ingressClassName) || self.type == ''Ingress'''
                      message: ingressClassName is for type Ingress only
                    - rule: '!has(self.nodePort) || self.type in [''NodePort'', ''LoadBalancer'']'
                      message: nodePort is for types NodePort and LoadBalancer only
                    - rule: self.type == 'LoadBalancer' || !has(self.loadBalancerSourceRanges) || size(self.loadBalancerSourceRanges)
                        == 0
                      message: loadBalancerSourceRanges is for type LoadBalancer only
                  storage:
                    description: 'The volume that holds checkpoints and history. For example: {existingClaim: digits-controller}'
                    properties:
                      existingClaim:
                        maxLength: 63
                        minLength: 1
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                        description: Name of a PersistentVolumeClaim to continue from, instead of creating one. It was kept
                          from an earlier federation, or created from an archive. Its size and class stay as they are, and
                          it is never deleted with the Federation.
                      retain:
                        type: boolean
                        description: Whether to keep the volume when the Federation is deleted. By default, it is kept if
                          it holds a trained model, unless the run is complete and spec.output has received the result, or
                          the federation is an aggregator's. Another Federation can continue from it with existingClaim.
                      size:
                        default: 1Gi
                        description: Size of the volume. It must hold several versions of the model and the history. If it
                          cannot, the controller stops before the first round, and names the size that would. It can be increased
                          later if the storage class allows volume expansion.
                        maxLength: 20
                        pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                        type: string
                      storageClassName:
                        maxLength: 63
                        minLength: 1
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                        description: StorageClass of the volume. By default, the cluster's default class. It can be changed
                          until the volume exists.
                    type: object
                    default:
                      size: 1Gi
                    x-kubernetes-validations:
                    - rule: '!(has(self.existingClaim) && (has(self.retain) && self.retain == true || has(self.storageClassName)))'
                      message: 'existingClaim cannot be combined with storageClassName or retain: an existing claim already
                        has a storage class, and is never deleted'
                    - rule: has(self.existingClaim) == has(oldSelf.existingClaim) && (!has(self.existingClaim) || self.existingClaim
                        == oldSelf.existingClaim)
                      message: existingClaim is fixed when the federation is created; to change it, create another federation
                  keepVersions:
                    default: 3
                    description: Number of latest model versions to keep on the volume.
                    maximum: 1000
                    minimum: 1
                    type: integer
                  threads:
                    maximum: 1024
                    minimum: 1
                    type: integer
                    description: Number of aggregation threads. By default, as many as the pod's CPU limit allows.
                  transferProcesses:
                    maximum: 64
                    minimum: 0
                    type: integer
                    description: Number of further processes that encrypt, send and receive models, so that transfers use
                      several cores. By default, there are none, and one event loop handles about 1 to 3 GB/s. The controller
                      warns if that loop limits the rounds while cores are idle. Then try half as many processes as the controller
                      has cores. Each takes 160Mi of the memory limit before memoryBudget is applied, and the models that
                      they share count towards that budget. Linux only.
                  memoryBudget:
                    maxLength: 20
                    pattern: ^[1-9][0-9]{0,5}(\.[0-9]{1,3})?(M|G|T|Mi|Gi|Ti)$
                    type: string
                    description: 'Memory for models: sums, incoming uploads, the model that learners download and the next
                      one. What does not fit is written to files on the controller''s volume, so a model may be larger than
                      the budget. The process needs about 300Mi in addition. By default, 60 percent of the pod''s memory limit,
                      or of the machine''s memory. A budget that leaves less than 396Mi of the limit is lowered. The budget
                      also covers the state of server optimisers, and small models that are sent with tasks. Sums take 8 bytes
                      per parameter. For models larger than the budget, the process needs 512Mi in addition, because the page
                      cache counts towards its limit. The volume then needs room for 8 bytes per parameter and ten models,
                      and one more model for each slow upload. An upload fails for lack of disk space only if no other upload
                      will free any. gRPC''s buffers take up to 3Mi for each transfer of a large model. If the memory that
                      is left cannot hold them for all sites, transfers take turns.'
                type: object
                default:
                  protectFromEviction: false
                  expose:
                    type: ClusterIP
                  storage:
                    size: 1Gi
                  keepVersions: 3
                x-kubernetes-validations:
                - rule: (!has(self.env) || self.env.all(x, !x.name.startsWith('METISFL_')))
                  message: 'env must not set variables that begin with METISFL_: these names are reserved'
                - rule: (!has(self.env) || self.env.all(x, !has(x.value) || !has(x.valueFrom)))
                  message: env must not set both value and valueFrom for a variable
                - rule: (!has(self.resourceClaims) || self.resourceClaims.all(x, has(x.resourceClaimName) != has(x.resourceClaimTemplateName)))
                  message: each of resourceClaims must set either resourceClaimTemplateName or resourceClaimName
                - rule: (!has(self.podLabels) || self.podLabels.all(x, !x.startsWith('metisfl.dev/') && !x.startsWith('app.kubernetes.io/')))
                  message: 'podLabels must not begin with metisfl.dev/ or app.kubernetes.io/: these labels are reserved'
                - rule: (!has(self.podLabels) || self.podLabels.all(x, x.matches('^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$')))
                    && (!has(self.podAnnotations) || self.podAnnotations.all(x, x.matches('^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$')))
                    && (!has(self.nodeSelector) || self.nodeSelector.all(x, x.matches('^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$')))
                  message: podLabels, podAnnotations, nodeSelector must have keys such as 'team' or 'example.org/team'
              security:
                description: 'Settings for mutual TLS, for the key that encrypts models, and for revoking a learner''s access.
                  For example: {tls: {mode: Auto}}'
                properties:
                  tls:
                    description: Mutual TLS between learners and the controller.
                    properties:
                      mode:
                        enum:
                        - Auto
                        - CertManager
                        - Secret
                        - Disabled
                        type: string
                        default: Auto
                        description: 'Auto: the operator creates a certificate authority for this federation, and every learner
                          gets its own certificate. CertManager: the same, but a cert-manager issuer signs the authority and
                          the controller''s certificate. Secret: the same, but you provide the authority and the controller''s
                          certificate. Disabled: traffic is not encrypted, and anyone who can reach the controller can join.'
                      certManager:
                        description: Settings for mode CertManager, which obtains certificates from cert-manager.
                        properties:
                          issuerRef:
                            description: The cert-manager issuer. It must be able to issue CA certificates. An issuer of type
                              CA can do that, but an ACME issuer cannot.
                            properties:
                              name:
                                description: Name of the issuer. An issuer of kind Issuer must be in the federation's namespace.
                                maxLength: 63
                                minLength: 1
                                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                                type: string
                              kind:
                                enum:
                                - Issuer
                                - ClusterIssuer
                                type: string
                                default: Issuer
                                description: 'Issuer: for one namespace. ClusterIssuer: for the whole cluster.'
                            required:
                            - name
                            type: object
                        required:
                        - issuerRef
                        type: object
                      secret:
                        description: 'For mode Secret: names of Secrets in the federation''s namespace, each with tls.crt,
                          tls.key and ca.crt. The operator reads them and never changes them.'
                        properties:
                          server:
                            description: Secret with the controller's certificate. Its ca.crt is what learners trust.
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                          clientIssuer:
                            description: Secret with the certificate authority that signs the learners' certificates. That
                              authority should not be able to sign other certificate authorities. The Secret's ca.crt is the
                              root of this authority.
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                          serverName:
                            maxLength: 253
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                            type: string
                            description: 'DNS name in the controller''s certificate. Default: controller.<the Federation''s
                              UID>.metisfl.internal.'
                        required:
                        - server
                        - clientIssuer
                        type: object
                      serverName:
                        maxLength: 253
                        minLength: 1
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                        type: string
                        description: 'Server name that learners send (SNI), by which an Ingress or a Gateway distinguishes
                          federations. Set it if the listener has a host name of its own: digits.fl.example.org matches *.fl.example.org.
                          For mode Secret, set secret.serverName instead. By default, controller.<the Federation''s UID>.metisfl.internal.'
                      certificateSeconds:
                        default: 604800
                        description: Lifetime of the certificates of the controller and the learners. Each is renewed after
                          two thirds of its lifetime.
                        maximum: 31536000
                        minimum: 300
                        type: integer
                      bootstrapSeconds:
                        default: 2592000
                        description: Lifetime of a group's bootstrap certificate, with which new learners enrol. A bundle
                          is valid for as long.
                        maximum: 31536000
                        minimum: 60
                        type: integer
                    type: object
                    default:
                      mode: Auto
                      certificateSeconds: 604800
                      bootstrapSeconds: 2592000
                    x-kubernetes-validations:
                    - rule: has(self.certManager) == (self.mode == 'CertManager') && has(self.secret) == (self.mode == 'Secret')
                      message: certManager is required for mode CertManager, and tls.secret for mode Secret; they are not
                        allowed for other modes
                    - rule: '!has(self.serverName) || self.mode in [''Auto'', ''CertManager'']'
                      message: serverName is for modes Auto and CertManager; with mode Secret, use secret.serverName
                  modelKeySecretRef:
                    properties:
                      name:
                        description: Name of a Secret in the same namespace. Its entry `key` is a file that `metisfl key new`
                          wrote.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                    required:
                    - name
                    type: object
                    description: Secret with the key that encrypts the models, for secure aggregation of type Ckks and for
                      topology Swarm. Only the pods of learners and evaluators mount it. By default, the Secret <name of the
                      Federation>-model-key.
                  revoked:
                    description: Learners whose access is revoked immediately, as <group>-<ordinal>. Their certificates stay
                      invalid after they are removed from the list, but they can then enrol again.
                    items:
                      maxLength: 26
                      minLength: 3
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?-[0-9]{1,5}$
                      type: string
                    maxItems: 1000
                    type: array
                    x-kubernetes-list-type: set
                  confirmedRestore:
                    maxLength: 64
                    minLength: 1
                    type: string
                    description: After a restore from a backup, external sites wait until this is the code in the warning
                      RestoreNotConfirmed. It confirms that `revoked` is up to date.
                type: object
                default:
                  tls:
                    bootstrapSeconds: 2592000
                    certificateSeconds: 604800
                    mode: Auto
              privacy:
                description: 'Secure aggregation and differential privacy, which limit what updates and models reveal about
                  the learners'' data. For example: {secureAggregation: {type: Masks, minContributors: 3}}'
                properties:
                  secureAggregation:
                    description: Hide each learner's update from the controller, which learns at most their sum. Requires
                      protocol Synchronous or SemiSynchronous, and a rule that needs only the sum of the updates. A study
                      with an external group of role Learner has masks by default, unless it is a swarm or has differential
                      privacy with noise from the learners. If it cannot have them, as with fewer than 3 external learners,
                      it is refused until this is set.
                    properties:
                      type:
                        enum:
                        - Masks
                        - Ckks
                        - None
                        type: string
                        default: Masks
                        description: 'Masks: learners add pairwise masks that cancel out in the sum (arXiv 1611.04482). A
                          round tolerates lost learners if more than half of its participants, and at least minContributors,
                          remain. With more than 50 participants, it tolerates the loss of a fifth. Ckks: learners use homomorphic
                          encryption with a model key that they share, so the controller cannot read the model either. Encrypted
                          models are eight times as large as in float32. None: the controller reads each update, which an
                          external site must allow.'
                      minContributors:
                        default: 3
                        description: 'Minimum number of updates in a sum. With fewer, the round is repeated. If up to k learners
                          could collude, use at least k + 2: whoever knows all updates in a sum but one can compute the last
                          one.'
                        maximum: 1000
                        minimum: 3
                        type: integer
                      clippingRange:
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                        description: 'For type Masks: largest change of a parameter in one round. Larger changes are clipped
                          to it, with a warning. By default, nothing is clipped: each round has the smallest of the ranges
                          8, 2048 and 524288 that its updates fit into. Masked values are integers: with a range of 8 and
                          50 learners, the error of their mean is below 0.0000002.'
                      metrics:
                        enum:
                        - Clear
                        - Masked
                        type: string
                        description: 'Clear, the default: the controller reads each learner''s metrics. Masked: it learns
                          only their totals over at least minContributors learners, and no training metrics. The metrics of
                          evaluators are never masked.'
                    type: object
                  differentialPrivacy:
                    description: Train with differential privacy, within a budget.
                    properties:
                      unit:
                        enum:
                        - Example
                        - Person
                        - Learner
                        type: string
                        default: Example
                        description: 'The unit of data that is protected. Example: one training example. Learners clip the
                          gradient of each example and add noise (DP-SGD, arXiv 1607.00133), so their updates are protected
                          from the controller, too. Person: all rows of one person at a learner, in the same way. table.person
                          or the learner''s code identifies the persons, and batch sizes and numbers of examples count persons.
                          Learner: all data of one learner. The controller clips the updates and adds noise (arXiv 1710.06963),
                          so learners must trust it. This unit needs thousands of learners.'
                      epsilon:
                        description: Privacy budget of the whole run. Smaller values give stronger protection. The run ends
                          before it would exceed the budget.
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                      delta:
                        default: '0.00001'
                        description: Probability with which the guarantee may fail. Keep it well below 1 divided by the number
                          of units.
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|1(\.0{1,12})?|[1-9](\.[0-9]{1,12})?[eE]-(0?[1-9]|1[0-2]))$
                        type: string
                      clipNorm:
                        default: '1'
                        description: Maximum L2 norm of an example's gradient, of a person's mean gradient or, with unit Learner,
                          of a learner's update. Larger ones are scaled down to this norm.
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                      noiseMultiplier:
                        maxLength: 24
                        pattern: ^(0\.[0-9]{0,11}[1-9][0-9]{0,11}|[1-9][0-9]{0,8}(\.[0-9]{1,12})?)([eE]([-+]?0?[0-9]|-1[0-2]))?$
                        type: string
                        description: Standard deviation of the noise, as a multiple of clipNorm. By default, the smallest
                          value that keeps termination.maxRounds rounds within the budget.
                      metrics:
                        enum:
                        - Exact
                        - Private
                        type: string
                        description: 'Exact, the default: the metrics of held-out examples have no noise. Private: each learner
                          sends only a histogram with noise, from which accuracy, auc and the confusion matrix follow, or
                          for a regression a noisy sum for clipped_rmse. Held-out examples then have the same guarantee as
                          training examples.'
                      evaluatedVersions:
                        maximum: 1000
                        minimum: 1
                        type: integer
                        description: 'With metrics Private: how many versions are evaluated, the last one and evenly spaced
                          ones before it. The noise grows with the square root of this number. Default: 1.'
                      sharedNoise:
                        description: Each learner adds only a part of the noise, so the model is nearly as accurate as with
                          private training on all data in one place. Requires secure aggregation with masks, and unit Example
                          or Person.
                        properties:
                          colluders:
                            default: 1
                            description: Number of learners that may tell the controller their noise. The noise is divided
                              so that any n learners together add the whole amount, where n is secureAggregation.minContributors
                              minus colluders. The minimum is 1, because each learner knows its own noise.
                            maximum: 200
                            minimum: 1
                            type: integer
                        type: object
                    required:
                    - epsilon
                    type: object
                    x-kubernetes-validations:
                    - rule: double(self.delta) < 1.0
                      message: delta must be below 1
                    - rule: '!has(self.evaluatedVersions) || has(self.metrics) && self.metrics == ''Private'''
                      message: evaluatedVersions requires metrics Private
                type: object
              output:
                description: 'Copies of models outside of the controller''s volume, with a lineage file that describes how
                  each model was made. For example: {url: ''s3://models/digits'', versions: All, secretRef: {name: s3}}'
                properties:
                  url:
                    description: 'Destination: s3://bucket/prefix, gs://bucket/prefix, az://container/prefix (the name of
                      the account is in the Secret), abfss://container@account.dfs.core.windows.net/prefix or file:///path.
                      Models are written to a folder in it that is named after the federation. Put credentials in the Secret,
                      not in the URL. The network link to the store must carry at least 64 KiB/s.'
                    maxLength: 1024
                    pattern: ^((s3|s3a|gs|az|file)://[A-Za-z0-9/][^\s?#@]*|abfss?://[A-Za-z0-9-]{1,63}@[A-Za-z0-9.-]{1,253}(/[^\s?#@]*)?)$
                    type: string
                  versions:
                    enum:
                    - Final
                    - Best
                    - All
                    type: string
                    description: 'What is copied besides the run''s result, which is always copied at the end. Final: the
                      final version. Best: the final and the best version (evaluation.best). All: each committed version,
                      except those that are deleted from the volume before they are copied.'
                  secretRef:
                    properties:
                      name:
                        description: Name of a Secret in the same namespace. Its keys become environment variables of the
                          controller, such as AWS_ACCESS_KEY_ID.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                    required: &id007
                    - name
                    type: object
                    description: Secret with the credentials. Without it, the controller uses the credentials that its pod
                      gets by other means. S3 and compatible stores, such as MinIO, Ceph and R2, use AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY,
                      AWS_REGION and AWS_ENDPOINT_URL. Google Cloud Storage uses GOOGLE_SERVICE_ACCOUNT_KEY, which holds the
                      key as JSON text. Azure uses AZURE_STORAGE_ACCOUNT_NAME, and AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN.
                required:
                - url
                type: object
              tracking:
                description: 'Send metrics to experiment trackers. Rounds do not wait for them. A tracker that is added later
                  also gets the earlier rounds. A federation that continues from an archive appears as a new run, with its
                  whole history. For example: {mlflow: {url: ''http://mlflow.mlops:5000'', experiment: digits}}'
                properties:
                  mlflow:
                    description: An MLflow tracking server. The federation is recorded as one MLflow run.
                    properties:
                      url:
                        description: Address of the server, such as http://mlflow.mlops:5000. The server answers 403 unless
                          its --allowed-hosts lists this host name. The controller's NetworkPolicy allows this port; if a
                          Service maps it to another port, add that port to the chart's networkPolicies.controllerEgress.
                        maxLength: 1024
                        pattern: ^https?://[^\s/?#@]+(/[^\s?#@]*)?$
                        type: string
                      experiment:
                        maxLength: 256
                        minLength: 1
                        type: string
                        description: Name of the experiment, which is created if it does not exist. By default, the name of
                          the federation.
                      secretRef:
                        properties:
                          name:
                            description: Name of a Secret in the same namespace. Its keys become environment variables of
                              the controller, such as AWS_ACCESS_KEY_ID.
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                        required: *id007
                        type: object
                        description: Secret with the variables of MLflow's client, such as MLFLOW_TRACKING_TOKEN, or MLFLOW_TRACKING_USERNAME
                          and MLFLOW_TRACKING_PASSWORD. Without MLFLOW_TRACKING_SERVER_CERT_PATH, SSL_CERT_FILE applies. For
                          AWS request signing and MLflow's authentication plugins, add their packages to the controller's
                          image.
                    required:
                    - url
                    type: object
                  tensorBoard:
                    description: An event file for TensorBoard.
                    properties:
                      directory:
                        description: Directory for the event file, which is written to a subfolder named after the federation.
                          A relative path is relative to the controller's volume, or to the output folder of `metisfl run`.
                          In a cluster, an absolute path must be in controller.volumeMounts.
                        maxLength: 1024
                        minLength: 1
                        type: string
                    required:
                    - directory
                    type: object
                type: object
              parent:
                description: 'Identifies the parent federation. A learner group that has an aggregator runs as a federation
                  of its own, whose parent is the federation that declares the group. The group''s controller runs a round
                  when the parent sends a model, and the aggregator sends the result to the parent as one update. The operator
                  sets this field. For example: {federation: digits, group: north, ordinal: 0, partition: {index: 2, count:
                  4}}'
                properties:
                  federation:
                    description: Name of the parent, in the same namespace.
                    maxLength: 63
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                  group:
                    description: Learner group of the parent that the aggregator belongs to.
                    maxLength: 20
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                  ordinal:
                    default: 0
                    description: Number of the aggregator in that group, from 0.
                    maximum: 10000
                    exclusiveMaximum: true
                    minimum: 0
                    type: integer
                  partition:
                    description: The partition of the parent federation's data that is assigned to this group. The group's
                      learners divide it among themselves.
                    properties:
                      index:
                        description: Number of the partition, from 0.
                        maximum: 100000
                        exclusiveMaximum: true
                        minimum: 0
                        type: integer
                      count:
                        description: Number of partitions.
                        maximum: 100000
                        minimum: 1
                        type: integer
                    required:
                    - index
                    - count
                    type: object
                    default:
                      index: 0
                      count: 1
                  sourcePartitions:
                    maxProperties: 130
                    type: object
                    description: The group's partition of the data that a learner parameter names, by the parameter's name.
                      It is set if not all learners of the parent were given the same data.
                    additionalProperties:
                      description: A group's part of the data that a learner parameter names.
                      properties:
                        index:
                          description: Number of the partition, from 0.
                          maximum: 100000
                          exclusiveMaximum: true
                          minimum: 0
                          type: integer
                        count:
                          description: Number of partitions.
                          maximum: 100000
                          minimum: 1
                          type: integer
                        size:
                          default: 1
                          description: Number of consecutive partitions, one for each of the group's learners. With 1, they
                            divide that partition.
                          maximum: 100000
                          minimum: 1
                          type: integer
                      required:
                      - index
                      - count
                      type: object
                required:
                - federation
                - group
                type: object
              accept:
                items:
                  description: The values of `spec.accept`. `hack/api-docs` lists them in docs/reference/warnings.md.
                  enum:
                  - ModelDiverged
                  - LearnerAlwaysFailed
                  - ModelNeverChanged
                  - SelectionMetricMissing
                  - TerminationMetricMissing
                  - UnitsDiffer
                  - RowsLost
                  - RowsRepeated
                  - EstimatesMissing
                  - HeldOutExamplesTrained
                  - ExamplesShared
                  - ClassesDiffer
                  - SettingOverridden
                  - ParameterMisspelt
                  - TermNotApplied
                  - GlobalModelIgnored
                  - ParameterNotInState
                  - FrozenTensorChanged
                  - LossIsSum
                  - LightningHooksIgnored
                  - Float16Optimizer
                  - StatisticsInParameters
                  - AppDiffers
                  - AppFilesShared
                  - StorageMissing
                  - TargetRepeated
                  - TargetValuesDiffer
                  - DateMovedBack
                  - NegativeTargets
                  - PredictorDiffers
                  type: string
                maxItems: 64
                type: array
                description: 'Faults that do not stop this federation, such as UnitsDiffer. The result has a caveat for each.
                  The message with which a run stops names its fault. After you have added it here, the run can continue.
                  For example: [UnitsDiffer]'
              suspend:
                default: false
                description: Stop all pods and keep the volume. When this is set to false again, training continues at the
                  same round. A federation that is created suspended starts no pods until then.
                type: boolean
              retryRequestedAt:
                maxLength: 64
                minLength: 1
                type: string
                description: Set this to a new value, such as the current time, to continue a failed federation from its last
                  version. `metisfl retry` does that. It also continues a federation whose state is lost. Other federations
                  ignore it.
              managedBy:
                default: metisfl.dev/operator
                description: Name of the manager responsible for this object. With any value other than the default, such
                  as example.org/dispatcher, this operator ignores the object and does not update its status.
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?/[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$
                type: string
              startDeadlineSeconds:
                maximum: 31536000
                minimum: 1
                type: integer
                description: 'In a cluster: the federation fails, and all its pods are stopped, if its first round has not
                  begun within this time. A federation without rounds must have ended by then. The time starts again after
                  a suspension, an admission from a queue, and `metisfl retry`.'
              ttlSecondsAfterFinished:
                maximum: 31536000
                minimum: 0
                type: integer
                description: Time after the end of the federation at which the controller's pod and Services are deleted.
                  The Federation and its volume are kept, and commands such as `metisfl model get` start the controller again.
                  The operator's chart can set a default.
            required:
            - learnerGroups
            type: object
            x-kubernetes-validations:
            - rule: has(self.derived) || !has(self.table) || !has(self.table.target) || self.table.columns.exists(c, c.name
                == self.table.target)
              message: table.target must be the name of one of the columns
            - rule: has(self.derived) || !has(self.table) || !has(self.table.event) || (has(self.table.target) && self.table.event
                != self.table.target && self.table.columns.exists(c, c.name == self.table.target && !has(c.values)) && self.table.columns.exists(c,
                c.name == self.table.event && (!has(c.values) || size(c.values) == 2)))
              message: 'table.event requires a target of type Number, and must name another column: a Number, or a Category
                with two values'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.table)) || has(self.table) &&
                self.table.statistics in [''Disabled'', ''Private'']'
              message: 'privacy.differentialPrivacy requires table.statistics Disabled or Private: other modes release exact
                statistics, without noise; declare min and max for the numeric columns, and set table.statistics to Private'
            - rule: '!(has(self.table) && has(self.table.analysedRows)) || has(self.analyses)'
              message: table.analysedRows requires spec.analyses
            - rule: '!(has(self.table) && has(self.table.time)) || !has(self.analyses)'
              message: table.time cannot be combined with spec.analyses; choose the rows of a period with where
            - rule: '!(has(self.table) && has(self.table.copiesTogether)) || !has(self.analyses)'
              message: table.copiesTogether cannot be combined with spec.analyses
            - rule: '!(has(self.table) && has(self.table.text)) || !has(self.analyses)'
              message: table.text cannot be combined with spec.analyses
            - rule: '!(has(self.derived) || has(self.where)) || has(self.table)'
              message: spec.derived and spec.where require spec.table
            - rule: '!(has(self.protocol.synchronous) && has(self.protocol.synchronous.overlap) && self.protocol.synchronous.overlap
                == true) || self.selection.type == ''All'''
              message: 'protocol.synchronous.overlap requires selection.type All: a learner must know that it takes part in
                the next round'
            - rule: '!(has(self.protocol.synchronous) && has(self.protocol.synchronous.overlap) && self.protocol.synchronous.overlap
                == true) || !(has(self.protocol.synchronous) && has(self.protocol.synchronous.lateUpdates) && self.protocol.synchronous.lateUpdates
                == ''NextRound'')'
              message: 'protocol.synchronous.overlap requires lateUpdates Drop: each learner trains ahead for the next round,
                but with NextRound, a late learner gets no task in that round'
            - rule: '!(has(self.protocol.synchronous) && has(self.protocol.synchronous.overlap) && self.protocol.synchronous.overlap
                == true) || !(self.aggregation.rule in [''Scaffold''])'
              message: 'protocol.synchronous.overlap requires an aggregation.rule other than Scaffold: learners would start
                to train for a round before its control variates are known'
            - rule: '!(has(self.protocol.synchronous) && has(self.protocol.synchronous.overlap) && self.protocol.synchronous.overlap
                == true) || self.aggregation.serverOptimizer.type == ''None'''
              message: 'protocol.synchronous.overlap requires aggregation.serverOptimizer.type None: learners expect the model
                to move by the mean of their updates'
            - rule: '!(has(self.protocol.synchronous) && has(self.protocol.synchronous.overlap) && self.protocol.synchronous.overlap
                == true) || !(self.topology.type == ''Swarm'')'
              message: 'protocol.synchronous.overlap requires topology Central: a swarm only merges updates that were trained
                from the same model'
            - rule: '!(has(self.protocol.synchronous) && has(self.protocol.synchronous.overlap) && self.protocol.synchronous.overlap
                == true) || !has(self.parent)'
              message: 'protocol.synchronous.overlap requires a federation without parent: an aggregator does not know the
                next round of its parent federation in advance'
            - rule: '!(has(self.evaluation.allLearners) && self.evaluation.allLearners == true && has(self.protocol.synchronous)
                && has(self.protocol.synchronous.lateUpdates) && self.protocol.synchronous.lateUpdates == ''NextRound'')'
              message: 'evaluation.allLearners cannot be combined with lateUpdates NextRound: learners would still be training
                between the rounds'
            - rule: '!(has(self.evaluation.allLearners) && self.evaluation.allLearners == true && has(self.protocol.synchronous)
                && has(self.protocol.synchronous.overlap) && self.protocol.synchronous.overlap == true)'
              message: 'evaluation.allLearners cannot be combined with protocol.synchronous.overlap: learners would still
                be training between the rounds'
            - rule: '!(has(self.evaluation.allLearners) && self.evaluation.allLearners == true && has(self.privacy) && has(self.privacy.secureAggregation)
                && has(self.privacy.secureAggregation.metrics) && self.privacy.secureAggregation.metrics == ''Masked'')'
              message: 'evaluation.allLearners cannot be combined with privacy.secureAggregation.metrics Masked: a total is
                made with the masks of a round'
            - rule: '!(has(self.evaluation.allLearners) && self.evaluation.allLearners == true && has(self.privacy) && has(self.privacy.differentialPrivacy))'
              message: 'evaluation.allLearners cannot be combined with privacy.differentialPrivacy: its budget does not cover
                these further evaluations'
            - rule: '!(has(self.evaluation.best) && self.evaluation.best.source == ''Evaluators'') || (self.learnerGroups.exists(g,
                has(g.role) && g.role == ''Evaluator''))'
              message: source Evaluators in evaluation.best requires a learner group with role Evaluator
            - rule: '!(has(self.output) && has(self.output.versions) && self.output.versions == ''Best'') || has(self.evaluation.best)
                || has(self.termination.targetMetric) || has(self.termination.plateau)'
              message: output.versions Best requires evaluation.best, termination.plateau or termination.targetMetric
            - rule: '(self.learnerGroups.all(g, has(g.role) && g.role == ''Evaluator'') ? self.learnerGroups.map(g, has(g.maxLearners)
                ? g.maxLearners : has(g.replicas) ? g.replicas : 1).sum() : self.learnerGroups.map(g, has(g.role) && g.role
                == ''Evaluator'' ? 0 : has(g.maxLearners) ? g.maxLearners : has(g.replicas) ? g.replicas : 1).sum()) >= 1
                && (!self.learnerGroups.all(g, has(g.role) && g.role == ''Evaluator'') || (has(self.initialModel) && has(self.initialModel.from)
                && self.initialModel.from != ''FirstLearner''))'
              message: learnerGroups must have at least one learner that trains; to evaluate a model without training, set
                initialModel and give all groups role Evaluator
            - rule: '!((self.learnerGroups.all(g, has(g.role) && g.role == ''Evaluator''))) || !(has(self.privacy) || has(self.parent)
                || self.topology.type == ''Swarm'' || has(self.table) && self.table.statistics == ''Only'')'
              message: 'if all learner groups have role Evaluator, remove spec.privacy, spec.parent, topology.type Swarm and
                table.statistics Only: evaluators send only exact metrics, and no updates or statistics'
            - rule: '!has(self.selection) || !has(self.selection.minLearners) || self.selection.minLearners <= (self.learnerGroups.all(g,
                has(g.role) && g.role == ''Evaluator'') ? self.learnerGroups.map(g, has(g.maxLearners) ? g.maxLearners : has(g.replicas)
                ? g.replicas : 1).sum() : self.learnerGroups.map(g, has(g.role) && g.role == ''Evaluator'' ? 0 : has(g.maxLearners)
                ? g.maxLearners : has(g.replicas) ? g.replicas : 1).sum())'
              message: selection.minLearners must not exceed the sum of replicas and maxLearners over all learnerGroups that
                train
            - rule: '!has(self.learner.partitions) || self.learnerGroups.map(g, has(g.role) && g.role == ''Evaluator'' ? 0
                : has(g.maxLearners) ? g.maxLearners : has(g.replicas) ? g.replicas : 1).sum() <= self.learner.partitions'
              message: learner.partitions must be at least the sum of replicas and maxLearners over all learnerGroups that
                train
            - rule: '!(has(self.termination.targetMetric) && self.termination.targetMetric.source == ''Evaluators'' || has(self.termination.plateau)
                && self.termination.plateau.source == ''Evaluators'') || (self.learnerGroups.exists(g, has(g.role) && g.role
                == ''Evaluator''))'
              message: source Evaluators in termination requires a learner group with role Evaluator
            - rule: '!has(self.learner) || !has(self.learner.environment) || self.learnerGroups.exists(g, has(g.external)
                && g.external)'
              message: 'learner.environment requires an external learner group: only sites have environments, and the software
                of pods is their image'
            - rule: self.learnerGroups.all(g, g.name != 'controller')
              message: learnerGroups must not use the name 'controller', which is reserved for the controller
            - rule: self.learnerGroups.all(g, !has(g.aggregator) || ((!has(g.external) || !g.external) && (!has(g.role) ||
                g.role == 'Learner') && (!has(g.replicas) || g.replicas <= 100)))
              message: a learner group with an aggregator must have role Learner and at most 100 replicas, and must not be
                external; an external site starts its own aggregator with `metisfl join --aggregate`
            - rule: '!has(self.controller.aggregatorResources) || has(self.parent)'
              message: controller.aggregatorResources requires spec.parent; set learnerGroups[].aggregator.resources instead
            - rule: '!((self.learnerGroups.exists(g, has(g.aggregator)))) || self.aggregation.rule in [''FedAvg'', ''FedStride'',
                ''FedRec'']'
              message: 'learnerGroups[].aggregator requires aggregation.rule FedAvg, FedStride or FedRec: other rules use
                the updates of single learners, and an aggregator sends their mean'
            - rule: '!((self.learnerGroups.exists(g, has(g.aggregator)))) || self.aggregation.weighting == ''TrainingExamples'''
              message: 'learnerGroups[].aggregator requires aggregation.weighting TrainingExamples: an aggregator''s update
                is weighted by the total number of its learners'' examples'
            - rule: '!((self.learnerGroups.exists(g, has(g.aggregator)))) || !(self.protocol.type == ''SemiSynchronous'')'
              message: 'learnerGroups[].aggregator requires protocol Synchronous or Asynchronous: with SemiSynchronous, the
                controller sets the number of batches of each learner'
            - rule: '!((self.learnerGroups.exists(g, has(g.aggregator)))) || !(has(self.protocol.synchronous) && has(self.protocol.synchronous.overlap)
                && self.protocol.synchronous.overlap == true)'
              message: 'learnerGroups[].aggregator requires protocol.synchronous.overlap false: an aggregator''s learners
                cannot begin a round before the new model version arrives'
            - rule: '!((self.learnerGroups.exists(g, has(g.aggregator)))) || !(self.evaluation.localBaseline == true)'
              message: 'learnerGroups[].aggregator requires evaluation.localBaseline false: an aggregator has no data of its
                own'
            - rule: '!((self.learnerGroups.exists(g, has(g.aggregator)))) || !(has(self.privacy) && has(self.privacy.differentialPrivacy)
                && has(self.privacy.differentialPrivacy.sharedNoise))'
              message: 'learnerGroups[].aggregator requires a federation without privacy.differentialPrivacy.sharedNoise:
                all shares of the noise must be in one masked sum'
            - rule: '!((self.learnerGroups.exists(g, has(g.aggregator)))) || !(has(self.privacy) && has(self.privacy.secureAggregation)
                && has(self.privacy.secureAggregation.metrics) && self.privacy.secureAggregation.metrics == ''Masked'')'
              message: 'learnerGroups[].aggregator requires a federation without privacy.secureAggregation.metrics Masked:
                the metrics of all learners must be in one masked sum'
            - rule: '!((self.learnerGroups.exists(g, has(g.aggregator)))) || !(self.topology.type == ''Swarm'')'
              message: 'learnerGroups[].aggregator requires topology Central: an aggregator''s controller must read the models'
            - rule: '!((self.learnerGroups.exists(g, has(g.aggregator)))) || !(has(self.privacy) && has(self.privacy.secureAggregation)
                && self.privacy.secureAggregation.type == ''Ckks'')'
              message: 'learnerGroups[].aggregator requires a federation without privacy.secureAggregation.type Ckks: an aggregator''s
                controller must read the models'
            - rule: '!(self.controller.expose.type in [''Ingress'', ''Gateway''] && self.security.tls.mode == ''Disabled'')'
              message: 'if controller.expose.type is Ingress or Gateway, security.tls.mode must not be Disabled: these types
                route by the TLS server name'
            - rule: '!has(self.aggregation.custom) || [self.aggregation.custom.minUpdates].all(needed, (has(self.selection.random)
                ? double(self.selection.random.fraction) : 1.0) * double(self.learnerGroups.map(g, has(g.role) && g.role ==
                ''Evaluator'' ? 0 : has(g.maxLearners) ? g.maxLearners : has(g.replicas) ? g.replicas : 1).sum()) > double(needed
                - 1) && (!has(self.selection.roundRobin) || self.selection.roundRobin.learners >= needed) && (!has(self.selection.powerOfChoice)
                || self.selection.powerOfChoice.learners >= needed) && (!has(self.selection.custom) || self.selection.custom.learners
                >= needed))'
              message: 'aggregation.custom.minUpdates must not exceed the number of learners in a round: add learners, or
                select more of them'
            - rule: '[self.aggregation.rule == ''Krum'' ? 2 * (has(self.aggregation.krum) ? self.aggregation.krum.byzantine
                : 1) + 3 : self.aggregation.rule == ''MultiKrum'' ? 2 * (has(self.aggregation.multiKrum) ? self.aggregation.multiKrum.byzantine
                : 1) + 3 : self.aggregation.rule == ''Bulyan'' ? 4 * (has(self.aggregation.bulyan) ? self.aggregation.bulyan.byzantine
                : 1) + 3 : 1].all(needed, needed == 1 || (has(self.selection.random) ? double(self.selection.random.fraction)
                : 1.0) * double(self.learnerGroups.map(g, has(g.role) && g.role == ''Evaluator'' ? 0 : has(g.maxLearners)
                ? g.maxLearners : has(g.replicas) ? g.replicas : 1).sum()) > double(needed - 1) && (!has(self.selection.roundRobin)
                || self.selection.roundRobin.learners >= needed) && (!has(self.selection.powerOfChoice) || self.selection.powerOfChoice.learners
                >= needed) && (!has(self.selection.custom) || self.selection.custom.learners >= needed))'
              message: 'Krum and MultiKrum need 2·byzantine + 3 learners in each round, and Bulyan 4·byzantine + 3: add learners,
                select more of them, or reduce byzantine'
            - rule: '!(has(self.protocol.synchronous) && has(self.protocol.synchronous.lateUpdates) && self.protocol.synchronous.lateUpdates
                == ''NextRound'') || self.transport.codec == ''Float32'''
              message: 'protocol.synchronous.lateUpdates NextRound requires transport.codec Float32: with other codecs, updates
                are differences to a model that is no longer available in the next round'
            - rule: '!(self.protocol.type == ''Asynchronous'' && !(has(self.protocol.asynchronous) && has(self.protocol.asynchronous.bufferSize)
                && double(self.protocol.asynchronous.bufferSize) > 1.0)) || self.transport.codec == ''Float32'''
              message: 'protocol Asynchronous with bufferSize 1 requires transport.codec Float32: FedAsync and FedRec need
                each learner''s whole model, and other codecs send differences; to use another codec, set bufferSize to 2
                or more'
            - rule: '!(self.protocol.type == ''Asynchronous'' && self.aggregation.deterministic == true)'
              message: 'aggregation.deterministic requires a protocol with rounds: with protocol Asynchronous, a version depends
                on the order in which updates arrive'
            - rule: '!(self.protocol.type == ''Asynchronous'') || self.aggregation.rule in [''FedAvg'', ''FedStride'', ''FedNova'',
                ''FedRec'']'
              message: 'protocol Asynchronous requires aggregation.rule FedAvg, FedStride, FedNova or FedRec: other rules
                need a round of updates that were all trained from the same version'
            - rule: '!(self.protocol.type == ''Asynchronous'' && self.aggregation.rule == ''FedRec'' && has(self.protocol.asynchronous)
                && has(self.protocol.asynchronous.bufferSize) && double(self.protocol.asynchronous.bufferSize) > 1.0)'
              message: 'aggregation.rule FedRec with protocol Asynchronous requires bufferSize 1: it stores whole models,
                and with a larger buffer learners send differences to a version that may no longer be available'
            - rule: '!(self.protocol.type == ''Asynchronous'') || self.selection.type == ''All'''
              message: 'protocol Asynchronous requires selection.type All: there are no rounds to select learners for'
            - rule: '!(self.transport.codec == ''TopK'' && self.aggregation.rule in [''Median'', ''TrimmedMean'', ''Bulyan''])'
              message: 'transport.codec TopK cannot be used with aggregation.rule Median, TrimmedMean or Bulyan: values that
                an update omits count as 0, so these rules hardly change a parameter that fewer than half of the learners
                send; use another codec, such as Int8, or a rule that compares whole updates, such as MultiKrum or GeometricMedian'
            - rule: '!(self.aggregation.rule == ''Scaffold'' && self.aggregation.weighting == ''CompletedBatches'')'
              message: 'aggregation.rule Scaffold requires weights that stay the same from round to round: set aggregation.weighting
                to TrainingExamples or Participants'
            - rule: '!(self.aggregation.rule == ''Scaffold'') || double(self.training.learningRate) > 0.0'
              message: aggregation.rule Scaffold divides by training.learningRate, which must be above 0
            - rule: '!(self.aggregation.rule == ''Scaffold'' && has(self.protocol.synchronous) && has(self.protocol.synchronous.lateUpdates)
                && self.protocol.synchronous.lateUpdates == ''NextRound'')'
              message: 'aggregation.rule Scaffold requires protocol.synchronous.lateUpdates Drop: control variates are only
                valid in the round in which they were computed'
            - rule: '!(self.protocol.type == ''SemiSynchronous'') || !has(self.training.steps) && !(has(self.training.epochs)
                && double(self.training.epochs) > 1.0)'
              message: 'protocol SemiSynchronous sets how much each learner trains: remove training.steps, and either remove
                training.epochs or set it to 1'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Masks'') || !(self.protocol.type == ''Asynchronous'')'
              message: 'privacy.secureAggregation.type Masks requires protocol Synchronous or SemiSynchronous: masks cancel
                out only in the sum of a whole round'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Masks'') || !(has(self.protocol.synchronous) && has(self.protocol.synchronous.lateUpdates) && self.protocol.synchronous.lateUpdates
                == ''NextRound'')'
              message: 'privacy.secureAggregation.type Masks requires protocol.synchronous.lateUpdates Drop: the masks of
                an update do not fit into the next round''s sum'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Masks'') || self.aggregation.rule in [''FedAvg'', ''FedStride'', ''FedNova'']'
              message: 'privacy.secureAggregation.type Masks requires aggregation.rule FedAvg, FedStride or FedNova: other
                rules use single updates, and the controller learns only their sum'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Masks'') || !(self.aggregation.weighting == ''CompletedBatches'')'
              message: 'privacy.secureAggregation.type Masks requires aggregation.weighting TrainingExamples or Participants:
                learners weight their updates themselves, and the largest weight must be known before training starts'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type in
                [''Masks'', ''Ckks'']) || self.aggregation.keepUpdates == 0'
              message: 'privacy.secureAggregation requires aggregation.keepUpdates 0: the controller cannot read the updates'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Masks'') || !(self.transport.codec == ''TopK'')'
              message: 'privacy.secureAggregation.type Masks requires a transport.codec other than TopK: masks cancel out
                only if all learners send values for the same parameters'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type in
                [''Masks'', ''Ckks'']) || (self.learnerGroups.exists(g, has(g.aggregator))) && ((self.learnerGroups.all(g,
                (has(g.role) && g.role == ''Evaluator'') || (has(g.aggregator) && g.aggregator.learners >= self.privacy.secureAggregation.minContributors))))
                || !((self.learnerGroups.exists(g, has(g.aggregator)))) && (([self.privacy.secureAggregation.minContributors].all(needed,
                (has(self.selection.random) ? double(self.selection.random.fraction) : 1.0) * double(self.learnerGroups.map(g,
                has(g.role) && g.role == ''Evaluator'' ? 0 : has(g.maxLearners) ? g.maxLearners : has(g.replicas) ? g.replicas
                : 1).sum()) > double(needed - 1) && (!has(self.selection.roundRobin) || self.selection.roundRobin.learners
                >= needed) && (!has(self.selection.powerOfChoice) || self.selection.powerOfChoice.learners >= needed) && (!has(self.selection.custom)
                || self.selection.custom.learners >= needed) && (!has(self.selection.perGroup) || self.learnerGroups.map(g,
                [has(g.role) && g.role == ''Evaluator'' ? 0 : has(g.maxLearners) ? g.maxLearners : has(g.replicas) ? g.replicas
                : 1, self.selection.perGroup.learners].min()).sum() + (has(self.protocol.synchronous) && has(self.protocol.synchronous.overSelect)
                ? self.protocol.synchronous.overSelect : 0) >= needed))))'
              message: 'privacy.secureAggregation requires minContributors learners in each round: add learners, select more
                of them, or reduce minContributors'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type in
                [''Masks'', ''Ckks'']) || (self.learnerGroups.map(g, has(g.role) && g.role == ''Evaluator'' ? 0 : has(g.maxLearners)
                ? g.maxLearners : has(g.replicas) ? g.replicas : 1).sum() <= 1000)'
              message: 'privacy.secureAggregation requires at most 1000 learners: with masks, each learner receives the keys
                of all others in every round; with CKKS, larger sums would not be exact'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && has(self.privacy.secureAggregation.metrics)
                && self.privacy.secureAggregation.metrics == ''Masked'') || has(self.privacy) && has(self.privacy.secureAggregation)
                && self.privacy.secureAggregation.type == ''Masks'''
              message: 'privacy.secureAggregation.metrics Masked requires privacy.secureAggregation.type Masks: metrics are
                not encrypted'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && has(self.privacy.secureAggregation.metrics)
                && self.privacy.secureAggregation.metrics == ''Masked'') || self.selection.type == ''All'''
              message: 'privacy.secureAggregation.metrics Masked requires selection.type All: the differences between totals
                over changing learners would show a single learner''s metrics'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && has(self.privacy.secureAggregation.metrics)
                && self.privacy.secureAggregation.metrics == ''Masked'' && has(self.privacy) && has(self.privacy.differentialPrivacy)
                && has(self.privacy.differentialPrivacy.metrics) && self.privacy.differentialPrivacy.metrics == ''Private'')'
              message: 'privacy.secureAggregation.metrics Masked cannot be combined with privacy.differentialPrivacy.metrics
                Private: the totals are exact'
            - rule: '!(self.topology.type == ''Swarm'') || !(self.protocol.type == ''Asynchronous'')'
              message: 'topology Swarm requires protocol Synchronous or SemiSynchronous: a learner merges the updates of one
                round'
            - rule: '!(self.topology.type == ''Swarm'') || !(has(self.protocol.synchronous) && has(self.protocol.synchronous.lateUpdates)
                && self.protocol.synchronous.lateUpdates == ''NextRound'')'
              message: 'topology Swarm requires protocol.synchronous.lateUpdates Drop: an update of an earlier round is refused
                as a replay'
            - rule: '!(self.topology.type == ''Swarm'') || self.aggregation.rule == ''FedAvg'''
              message: 'topology Swarm requires aggregation.rule FedAvg: learners merge by computing the weighted mean'
            - rule: '!(self.topology.type == ''Swarm'') || self.aggregation.serverOptimizer.type == ''None'''
              message: 'topology Swarm requires aggregation.serverOptimizer.type None: the controller cannot read the model'
            - rule: '!(self.topology.type == ''Swarm'') || self.aggregation.keepUpdates == 0 && !has(self.aggregation.clipNorm)'
              message: 'topology Swarm requires aggregation.keepUpdates 0 and no aggregation.clipNorm: the controller cannot
                read the updates'
            - rule: '!(self.topology.type == ''Swarm'') || !(has(self.table) && has(self.table.text) && has(self.table) &&
                has(self.table.text) && self.table.text.encoding == ''TfIdf'')'
              message: 'topology Swarm requires table.text.encoding Tf or Raw, if there are texts: the controller could read
                each site''s counts of hashed words'
            - rule: '!(self.topology.type == ''Swarm'') || self.transport.codec == ''Float32'''
              message: 'topology Swarm requires transport.codec Float32: learners encrypt whole models in their own dtypes'
            - rule: '!(self.topology.type == ''Swarm'') || !(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type
                in [''Masks'', ''Ckks''])'
              message: 'topology Swarm requires a federation without privacy.secureAggregation: the learner that merges reads
                each update'
            - rule: '!(self.topology.type == ''Swarm'') || !(has(self.privacy) && has(self.privacy.differentialPrivacy) &&
                self.privacy.differentialPrivacy.unit == ''Learner'')'
              message: 'topology Swarm requires privacy.differentialPrivacy.unit Example or Person: with unit Learner, the
                controller clips the updates and adds the noise'
            - rule: '!(self.topology.type == ''Swarm'') || !has(self.parent)'
              message: 'topology Swarm requires a federation without parent: an aggregator''s controller must read the models
                that it exchanges with its parent federation'
            - rule: '!(self.topology.type == ''Swarm'') || (!has(self.topology.swarm) || !has(self.topology.swarm.mergeGroups)
                || self.topology.swarm.mergeGroups.all(name, self.learnerGroups.exists(g, g.name == name && (!has(g.role)
                || g.role == ''Learner''))))'
              message: 'topology Swarm requires that topology.swarm.mergeGroups names learner groups with role Learner: only
                they can merge'
            - rule: '!(self.topology.type == ''Swarm'') || (self.learnerGroups.map(g, has(g.role) && g.role == ''Evaluator''
                ? 0 : has(g.maxLearners) ? g.maxLearners : has(g.replicas) ? g.replicas : 1).sum() <= 1000)'
              message: 'topology Swarm requires at most 1000 learners: one of them downloads the updates of all others'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Ckks'') || !(self.protocol.type == ''Asynchronous'')'
              message: 'privacy.secureAggregation.type Ckks requires protocol Synchronous or SemiSynchronous: a version is
                the sum of one round''s models'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Ckks'') || !(has(self.protocol.synchronous) && has(self.protocol.synchronous.lateUpdates) && self.protocol.synchronous.lateUpdates
                == ''NextRound'')'
              message: 'privacy.secureAggregation.type Ckks requires protocol.synchronous.lateUpdates Drop: the controller
                cannot apply a late update to a newer version'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Ckks'') || self.aggregation.rule in [''FedAvg'', ''FedStride'']'
              message: 'privacy.secureAggregation.type Ckks requires aggregation.rule FedAvg or FedStride: the controller
                can only add encrypted models'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Ckks'') || self.aggregation.serverOptimizer.type == ''None'' && !has(self.aggregation.clipNorm)'
              message: 'privacy.secureAggregation.type Ckks requires aggregation.serverOptimizer.type None and no aggregation.clipNorm:
                the controller can read neither the model nor the updates'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Ckks'') || self.transport.codec == ''Float32'''
              message: 'privacy.secureAggregation.type Ckks requires transport.codec Float32: encrypted values always have
                the same size'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Ckks'') || !(has(self.privacy) && has(self.privacy.secureAggregation) && has(self.privacy.secureAggregation.clippingRange))
                || has(self.privacy) && has(self.privacy.secureAggregation) && has(self.privacy.secureAggregation.clippingRange)
                && self.privacy.secureAggregation.clippingRange == ''8'''
              message: 'privacy.secureAggregation.type Ckks requires the default clippingRange: only masks clip values'
            - rule: '!(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type ==
                ''Ckks'') || !has(self.parent)'
              message: 'privacy.secureAggregation.type Ckks requires a federation without parent: an aggregator''s controller
                must read the models that it exchanges with its parent federation'
            - rule: '!has(self.security.modelKeySecretRef) || has(self.privacy) && has(self.privacy.secureAggregation) &&
                self.privacy.secureAggregation.type == ''Ckks'' || self.topology.type == ''Swarm'''
              message: 'security.modelKeySecretRef requires privacy.secureAggregation.type Ckks or topology.type Swarm: a
                key alone encrypts nothing'
            - rule: '!(has(self.security.modelKeySecretRef) && has(self.output) && has(self.output.secretRef) && (self.output.secretRef.name
                == self.security.modelKeySecretRef.name))'
              message: 'security.modelKeySecretRef and output.secretRef must name different Secrets: the controller can read
                the latter, and must not have the model key'
            - rule: '!(has(self.security.modelKeySecretRef) && has(self.tracking) && has(self.tracking.mlflow) && has(self.tracking.mlflow.secretRef)
                && (self.tracking.mlflow.secretRef.name == self.security.modelKeySecretRef.name))'
              message: 'security.modelKeySecretRef and tracking.mlflow.secretRef must name different Secrets: the controller
                can read the latter, and must not have the model key'
            - rule: '!(has(self.table) && self.table.statistics == ''Private'') || has(self.privacy) && has(self.privacy.differentialPrivacy)
                && !(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit ==
                ''Learner'')'
              message: table.statistics Private requires privacy.differentialPrivacy, with a unit other than Learner
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Person'') || !(has(self.table) && self.table.statistics == ''Private'') || has(self.table) && has(self.table.person)'
              message: 'if privacy.differentialPrivacy.unit is Person and table.statistics is Private, table.person must be
                set: the statistics are collected before the learner''s code can say which person each row belongs to'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.metrics)
                && self.privacy.differentialPrivacy.metrics == ''Private'') || has(self.privacy) && has(self.privacy.differentialPrivacy)
                && !(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit ==
                ''Learner'')'
              message: 'privacy.differentialPrivacy.metrics Private requires a unit other than Learner: the noise in private
                metrics hides one example or person, not a whole learner'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.metrics)
                && self.privacy.differentialPrivacy.metrics == ''Private'') || !((self.learnerGroups.exists(g, has(g.role)
                && g.role == ''Evaluator'')))'
              message: 'privacy.differentialPrivacy.metrics Private requires that no learner group has role Evaluator: the
                metrics of evaluators are exact'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.metrics)
                && self.privacy.differentialPrivacy.metrics == ''Private'') || !(self.selection.type == ''PowerOfChoice'')'
              message: 'privacy.differentialPrivacy.metrics Private requires a selection other than PowerOfChoice: that selection
                ranks learners by their individual metrics, which they do not send in this mode'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.metrics)
                && self.privacy.differentialPrivacy.metrics == ''Private'') || !(has(self.termination.targetMetric) || has(self.termination.plateau))
                || has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.evaluatedVersions)
                && double(self.privacy.differentialPrivacy.evaluatedVersions) > 1.0'
              message: 'privacy.differentialPrivacy.metrics Private requires evaluatedVersions above 1 if termination.targetMetric
                or termination.plateau is set: otherwise, only the last version has metrics'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Example'') || has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.noiseMultiplier)
                || self.protocol.type == ''Synchronous'''
              message: 'privacy.differentialPrivacy with unit Example requires noiseMultiplier, or protocol Synchronous: with
                other protocols, the noise cannot be derived from the privacy budget, because the number of steps is not known
                in advance'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Person'') || has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.noiseMultiplier)
                || self.protocol.type == ''Synchronous'''
              message: 'privacy.differentialPrivacy with unit Person requires noiseMultiplier, or protocol Synchronous: with
                other protocols, the noise cannot be derived from the privacy budget, because the number of steps is not known
                in advance'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Example'') || !(self.evaluation.localBaseline == true)'
              message: 'privacy.differentialPrivacy with unit Example requires evaluation.localBaseline false: the baseline
                would train on the same examples again, and so spend more of the privacy budget'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Person'') || !(self.evaluation.localBaseline == true)'
              message: 'privacy.differentialPrivacy with unit Person requires evaluation.localBaseline false: the baseline
                would train on the same examples again, and so spend more of the privacy budget'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.sharedNoise))
                || has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type == ''Masks''
                && has(self.privacy) && has(self.privacy.differentialPrivacy) && !(has(self.privacy) && has(self.privacy.differentialPrivacy)
                && self.privacy.differentialPrivacy.unit == ''Learner'')'
              message: 'privacy.differentialPrivacy.sharedNoise requires secureAggregation with type Masks, and unit Example
                or Person: a single update has too little noise, so nobody may read it'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.sharedNoise))
                || !(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type in [''Masks'',
                ''Ckks'']) || ([self.privacy.differentialPrivacy.sharedNoise.colluders].all(c, c + 2 <= self.privacy.secureAggregation.minContributors
                && (5 * c <= 50 || 5 * c <= self.privacy.secureAggregation.minContributors)))'
              message: 'privacy.differentialPrivacy.sharedNoise requires at most minContributors - 2 colluders, and also at
                most 10 or a fifth of minContributors, whichever is larger: at least two learners that do not collude must
                share the noise, and in large rounds, the masks do not protect against more colluders'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.sharedNoise))
                || has(self.training.steps) && self.training.steps == 1 && !(double(self.training.proximalMu) > 0.0) && self.protocol.type
                == ''Synchronous'' && !(has(self.protocol.synchronous) && has(self.protocol.synchronous.overlap) && self.protocol.synchronous.overlap
                == true)'
              message: 'privacy.differentialPrivacy.sharedNoise requires training.steps 1, proximalMu 0, and protocol Synchronous
                without overlap: a second step would start from a model with only one learner''s share of the noise'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.sharedNoise))
                || self.aggregation.rule == ''FedAvg'' && self.aggregation.weighting == ''TrainingExamples'' && !has(self.aggregation.clipNorm)'
              message: 'privacy.differentialPrivacy.sharedNoise requires aggregation.rule FedAvg and weighting TrainingExamples,
                without aggregation.clipNorm: the shares only add up to the whole noise if they are neither weighted nor clipped'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && has(self.privacy.differentialPrivacy.sharedNoise))
                || !has(self.parent)'
              message: 'privacy.differentialPrivacy.sharedNoise requires a federation without parent: all shares of the noise
                must be in one masked sum'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Learner'') || self.selection.type == ''Poisson'''
              message: 'privacy.differentialPrivacy with unit Learner requires selection.type Poisson: the accountant assumes
                that each learner is drawn independently and in secret'
            - rule: '!(self.selection.type == ''Poisson'') || has(self.privacy) && has(self.privacy.differentialPrivacy) &&
                self.privacy.differentialPrivacy.unit == ''Learner'''
              message: selection.type Poisson requires privacy.differentialPrivacy with unit Learner; otherwise, use Random
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Learner'') || self.protocol.type == ''Synchronous'' && !(has(self.protocol.synchronous) && has(self.protocol.synchronous.overSelect)
                && double(self.protocol.synchronous.overSelect) > 0.0) && !(has(self.protocol.synchronous) && has(self.protocol.synchronous.lateUpdates)
                && self.protocol.synchronous.lateUpdates == ''NextRound'')'
              message: 'privacy.differentialPrivacy with unit Learner requires protocol Synchronous without overSelect and
                late updates: one learner''s participation must not affect whether another learner''s update is used'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Learner'') || self.aggregation.rule == ''FedAvg'' && self.aggregation.weighting == ''Participants'' &&
                !has(self.aggregation.clipNorm) && self.aggregation.keepUpdates == 0'
              message: 'privacy.differentialPrivacy with unit Learner requires aggregation.rule FedAvg and weighting Participants,
                without aggregation.clipNorm and keepUpdates: the noise is calibrated for a sum of equally weighted updates,
                each clipped to privacy.differentialPrivacy.clipNorm'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Learner'') || !(has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type
                in [''Masks'', ''Ckks''])'
              message: 'privacy.differentialPrivacy with unit Learner requires a federation without secureAggregation: the
                controller clips each update'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Learner'') || (!(self.evaluation.localBaseline == true) && (!has(self.termination.targetMetric) || has(self.termination.targetMetric)
                && self.termination.targetMetric.source == ''Evaluators'')) && (!has(self.termination.plateau) || has(self.termination.plateau)
                && self.termination.plateau.source == ''Evaluators'')'
              message: 'privacy.differentialPrivacy with unit Learner requires that termination.targetMetric and termination.plateau
                use the metrics of evaluators (source Evaluators), and that evaluation.localBaseline is false: if the training
                learners sent metrics during the run, they would reveal who took part in each round'
            - rule: has(self.analyses) || has(self.learner.command) == (self.learner.entrypoint == 'metisfl_learner.script.learner:ScriptLearner')
              message: set exactly one of learner.entrypoint (to train with a class), learner.command (to train with a script)
                and spec.analyses (to analyse a table)
            - rule: '!(has(self.learner.command) && has(self.learner.sameCode) && self.learner.sameCode == true)'
              message: 'learner.command cannot be combined with learner.sameCode: the files that a script uses are not known'
            - rule: '!(has(self.learner.command) && self.evaluation.localBaseline == true)'
              message: 'learner.command cannot be combined with evaluation.localBaseline: training the baseline would start
                the script twice'
            - rule: '!(has(self.learner.command) && has(self.table))'
              message: 'learner.command cannot be combined with table: only a learner class can read the data that spec.table
                describes'
            - rule: '!(has(self.learner.command) && double(self.training.proximalMu) > 0.0)'
              message: 'learner.command cannot be combined with training.proximalMu: that setting changes each step of training,
                but a script has its own loop'
            - rule: '!(has(self.learner.command) && self.aggregation.rule == ''Scaffold'')'
              message: 'learner.command cannot be combined with aggregation.rule Scaffold: that setting changes each step
                of training, but a script has its own loop'
            - rule: '!(has(self.learner.command) && has(self.privacy) && has(self.privacy.differentialPrivacy) && !(has(self.privacy)
                && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit == ''Learner''))'
              message: 'learner.command cannot be combined with privacy.differentialPrivacy with unit Example or Person: that
                setting changes each step of training, but a script has its own loop'
            - rule: '!has(self.analyses) || self.analyses.all(a, a.type != ''Table'' || (!has(a.baseline) && !has(a.entrypoint)
                && !has(a.errors) && !has(a.event) && !has(a.exposure) && !has(a.family) && !has(a.heterogeneity) && !has(a.learningRate)
                && !has(a.maxDepth) && !has(a.outcome) && !has(a.parameters) && !has(a.performance) && !has(a.sites) && !has(a.subgroups)
                && !has(a.terms) && !has(a.time) && !has(a.timeStep) && !has(a.times) && !has(a.trees) && !has(a.validation)))'
              message: 'an analysis of type Table may have only these optional fields: by, columns, medians, weights'
            - rule: '!has(self.analyses) || self.analyses.all(a, a.type != ''Glm'' || (has(a.family) && has(a.outcome) &&
                has(a.terms) && !has(a.baseline) && !has(a.by) && !has(a.columns) && !has(a.entrypoint) && !has(a.event) &&
                !has(a.learningRate) && !has(a.maxDepth) && !has(a.medians) && !has(a.parameters) && !has(a.time) && !has(a.timeStep)
                && !has(a.times) && !has(a.trees)))'
              message: 'an analysis of type Glm needs family, outcome, terms, and may have only these optional fields: exposure,
                errors, sites, heterogeneity, weights, subgroups, performance, validation'
            - rule: '!has(self.analyses) || self.analyses.all(a, a.type != ''KaplanMeier'' || (has(a.time) && has(a.event)
                && !has(a.baseline) && !has(a.columns) && !has(a.entrypoint) && !has(a.errors) && !has(a.exposure) && !has(a.family)
                && !has(a.heterogeneity) && !has(a.learningRate) && !has(a.maxDepth) && !has(a.medians) && !has(a.outcome)
                && !has(a.parameters) && !has(a.performance) && !has(a.sites) && !has(a.subgroups) && !has(a.terms) && !has(a.trees)
                && !has(a.validation)))'
              message: 'an analysis of type KaplanMeier needs time, event, and may have only these optional fields: by, timeStep,
                times, weights'
            - rule: '!has(self.analyses) || self.analyses.all(a, a.type != ''Cox'' || (has(a.time) && has(a.event) && has(a.terms)
                && !has(a.by) && !has(a.columns) && !has(a.entrypoint) && !has(a.exposure) && !has(a.family) && !has(a.learningRate)
                && !has(a.maxDepth) && !has(a.medians) && !has(a.outcome) && !has(a.parameters) && !has(a.performance) &&
                !has(a.sites) && !has(a.timeStep) && !has(a.times) && !has(a.trees) && !has(a.validation)))'
              message: 'an analysis of type Cox needs time, event, terms, and may have only these optional fields: errors,
                heterogeneity, weights, baseline, subgroups'
            - rule: '!has(self.analyses) || self.analyses.all(a, a.type != ''BoostedTrees'' || (has(a.outcome) && !has(a.baseline)
                && !has(a.by) && !has(a.columns) && !has(a.entrypoint) && !has(a.errors) && !has(a.event) && !has(a.exposure)
                && !has(a.heterogeneity) && !has(a.medians) && !has(a.parameters) && !has(a.performance) && !has(a.sites)
                && !has(a.subgroups) && !has(a.time) && !has(a.timeStep) && !has(a.times) && !has(a.validation) && !has(a.weights)))'
              message: 'an analysis of type BoostedTrees needs outcome, and may have only these optional fields: family, terms,
                trees, maxDepth, learningRate'
            - rule: '!has(self.analyses) || self.analyses.all(a, a.type != ''Custom'' || (has(a.entrypoint) && !has(a.baseline)
                && !has(a.by) && !has(a.errors) && !has(a.event) && !has(a.exposure) && !has(a.family) && !has(a.heterogeneity)
                && !has(a.learningRate) && !has(a.maxDepth) && !has(a.medians) && !has(a.outcome) && !has(a.performance) &&
                !has(a.sites) && !has(a.subgroups) && !has(a.terms) && !has(a.time) && !has(a.timeStep) && !has(a.times) &&
                !has(a.trees) && !has(a.validation) && !has(a.weights)))'
              message: 'an analysis of type Custom needs entrypoint, and may have only these optional fields: columns, parameters'
            - rule: '!has(self.analyses) || self.analyses.all(a, !has(a.exposure) || (has(a.family) && a.family == ''Poisson''))'
              message: an analysis with exposure requires family Poisson
            - rule: '!has(self.analyses) || self.analyses.all(a, a.type != ''BoostedTrees'' || !has(a.family) || a.family
                != ''Poisson'')'
              message: the family of an analysis of type BoostedTrees is Binomial or Gaussian
            - rule: '!has(self.analyses) || has(self.table)'
              message: analyses require spec.table, which declares the columns that they use
            - rule: '!(has(self.analyses) && (has(self.learner.command) || !(has(self.parent) || self.learner.entrypoint in
                [''metisfl_learner.script.learner:ScriptLearner'', ''metisfl_learner.adapters.statistics:StatisticsLearner''])))'
              message: 'analyses cannot be combined with learner.entrypoint or learner.command: a federation either runs analyses
                or trains a model'
            - rule: '!(has(self.analyses) && has(self.table) && self.table.statistics == ''Only'')'
              message: 'analyses cannot be combined with table.statistics Only: use an analysis of type Table, or another
                federation'
            - rule: '!(has(self.analyses) && has(self.privacy) && has(self.privacy.differentialPrivacy))'
              message: 'analyses cannot be combined with privacy.differentialPrivacy: their sums are exact, and have no noise'
            - rule: '!(has(self.analyses) && (has(self.privacy) && has(self.privacy.secureAggregation) && self.privacy.secureAggregation.type
                == ''Ckks'' || self.topology.type == ''Swarm''))'
              message: 'analyses cannot be combined with Ckks or topology Swarm: the controller must read the totals; use
                privacy.secureAggregation of type Masks'
            - rule: '!(has(self.analyses) && (!(self.initialModel.from == ''FirstLearner'') || has(self.tracking) || (self.learnerGroups.exists(g,
                has(g.role) && g.role == ''Evaluator''))))'
              message: 'analyses cannot be combined with initialModel, tracking or groups of role Evaluator: these settings
                need model versions, which analyses do not produce'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Example'') || (self.learnerGroups.all(g, has(g.storage) || (has(g.external) && g.external) || (has(g.role)
                && g.role == ''Evaluator'')))'
              message: 'privacy.differentialPrivacy with unit Example requires storage in each learner group that trains in
                pods: a new pod must know how much of the privacy budget its predecessor has spent; add `storage: {}`'
            - rule: '!(has(self.privacy) && has(self.privacy.differentialPrivacy) && self.privacy.differentialPrivacy.unit
                == ''Person'') || (self.learnerGroups.all(g, has(g.storage) || (has(g.external) && g.external) || (has(g.role)
                && g.role == ''Evaluator'')))'
              message: 'privacy.differentialPrivacy with unit Person requires storage in each learner group that trains in
                pods: a new pod must know how much of the privacy budget its predecessor has spent; add `storage: {}`'
            - rule: has(self.managedBy) == has(oldSelf.managedBy) && (!has(self.managedBy) || self.managedBy == oldSelf.managedBy)
              message: managedBy is fixed when the federation is created; to change it, create another federation
            - rule: has(self.initialModel) == has(oldSelf.initialModel) && (!has(self.initialModel) || self.initialModel ==
                oldSelf.initialModel)
              message: initialModel is fixed when the federation is created; to change it, create another federation
            - rule: has(self.table) == has(oldSelf.table) && (!has(self.table) || self.table == oldSelf.table)
              message: table is fixed when the federation is created; to change it, create another federation
            - rule: has(self.derived) == has(oldSelf.derived) && (!has(self.derived) || self.derived == oldSelf.derived)
              message: derived is fixed when the federation is created; to change it, create another federation
            - rule: has(self.where) == has(oldSelf.where) && (!has(self.where) || self.where == oldSelf.where)
              message: where is fixed when the federation is created; to change it, create another federation
            - rule: has(self.analyses) == has(oldSelf.analyses) && (!has(self.analyses) || self.analyses == oldSelf.analyses)
              message: analyses is fixed when the federation is created; to change it, create another federation
            - rule: has(self.aggregation) == has(oldSelf.aggregation) && (!has(self.aggregation) || self.aggregation == oldSelf.aggregation)
              message: aggregation is fixed when the federation is created; to change it, create another federation
            - rule: has(self.transport) == has(oldSelf.transport) && (!has(self.transport) || self.transport == oldSelf.transport)
              message: transport is fixed when the federation is created; to change it, create another federation
            - rule: has(self.privacy) == has(oldSelf.privacy) && (!has(self.privacy) || self.privacy == oldSelf.privacy) ||
                (!has(self.privacy) || !has(self.privacy.secureAggregation) || self.privacy.secureAggregation.type == 'None')
                && (!has(oldSelf.privacy) || !has(oldSelf.privacy.secureAggregation) || oldSelf.privacy.secureAggregation.type
                == 'None') && (has(self.privacy) && has(self.privacy.differentialPrivacy)) == (has(oldSelf.privacy) && has(oldSelf.privacy.differentialPrivacy))
                && (!(has(self.privacy) && has(self.privacy.differentialPrivacy)) || self.privacy.differentialPrivacy == oldSelf.privacy.differentialPrivacy)
              message: privacy is fixed when the federation is created; to change it, create another federation
            - rule: has(self.parent) == has(oldSelf.parent) && (!has(self.parent) || has(self.parent.federation) == has(oldSelf.parent.federation)
                && (!has(self.parent.federation) || self.parent.federation == oldSelf.parent.federation) && has(self.parent.group)
                == has(oldSelf.parent.group) && (!has(self.parent.group) || self.parent.group == oldSelf.parent.group) &&
                has(self.parent.ordinal) == has(oldSelf.parent.ordinal) && (!has(self.parent.ordinal) || self.parent.ordinal
                == oldSelf.parent.ordinal) && has(self.parent.partition) == has(oldSelf.parent.partition) && (!has(self.parent.partition)
                || self.parent.partition == oldSelf.parent.partition))
              message: parent (federation, group, ordinal, partition) is fixed when the federation is created; to change it,
                create another federation
          status:
            description: The state that the operator last observed.
            properties:
              conditions:
                description: Current state of the federation. To wait for its end, run `kubectl wait --for=condition=Complete
                  mfed/NAME`.
                items:
                  description: One aspect of the federation's state, as a standard Kubernetes condition.
                  properties:
                    type:
                      description: ControllerAvailable, LearnersReady, Progressing, Secured, Suspended, Complete or Failed;
                        with an output also ModelDelivered, with a queue Queued, with a Gateway RouteAccepted, and UpgradeAvailable
                        and Warnings while they are true.
                      maxLength: 63
                      minLength: 1
                      type: string
                    status:
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                      description: Whether the condition is true.
                    observedGeneration:
                      description: metadata.generation of the spec that the condition refers to.
                      minimum: 0
                      type: integer
                    lastTransitionTime:
                      description: When `status` last changed.
                      format: date-time
                      type: string
                    reason:
                      description: Machine-readable reason in CamelCase. All reasons are documented.
                      maxLength: 63
                      pattern: ^[A-Za-z]([A-Za-z0-9_]*[A-Za-z0-9])?$
                      type: string
                    message:
                      description: Human-readable explanation. Never empty.
                      maxLength: 32768
                      minLength: 1
                      type: string
                  required:
                  - type
                  - status
                  - observedGeneration
                  - lastTransitionTime
                  - reason
                  - message
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              observedGeneration:
                minimum: 0
                type: integer
                description: metadata.generation of the spec that the operator last acted on.
              currentRound:
                maximum: 1000000000
                minimum: 0
                type: integer
                description: Number of the open round, or else of the last committed one. With protocol Asynchronous, the
                  model version that is being created.
              maxRounds:
                maximum: 1000000000
                minimum: 0
                type: integer
                description: termination.maxRounds. Absent if the federation has no rounds, or if its parent decides when
                  it ends.
              learners:
                description: Numbers of learners.
                properties:
                  desired:
                    default: 0
                    description: Number of learners that should be running. 0 while the federation is suspended and after
                      its end.
                    maximum: 1000000000
                    minimum: 0
                    type: integer
                  ready:
                    default: 0
                    description: Number of these learners that are connected to the controller.
                    maximum: 1000000000
                    minimum: 0
                    type: integer
                  participating:
                    default: 0
                    description: Number of these learners that take part in the open round.
                    maximum: 1000000000
                    minimum: 0
                    type: integer
                  summary:
                    default: 0/0
                    description: ready/desired
                    maxLength: 40
                    type: string
                type: object
              evaluators:
                description: Learners of groups with role Evaluator, and their results.
                properties:
                  desired:
                    default: 0
                    description: Number of evaluators that should be running. 0 while the federation is suspended and after
                      its end.
                    maximum: 1000000000
                    minimum: 0
                    type: integer
                  ready:
                    default: 0
                    description: Number of these evaluators that are connected to the controller.
                    maximum: 1000000000
                    minimum: 0
                    type: integer
                  summary:
                    default: 0/0
                    description: ready/desired
                    maxLength: 40
                    type: string
                  version:
                    maximum: 1000000000
                    minimum: 0
                    type: integer
                    description: The model version that the metrics belong to.
                  metrics:
                    description: Means over the evaluators' held-out examples. The metric that termination.targetMetric names
                      comes first.
                    items:
                      description: One metric of a model version.
                      properties:
                        name:
                          description: Name of the metric, as reported by the learners' `evaluate`.
                          maxLength: 63
                          minLength: 1
                          type: string
                        value:
                          description: Value of the metric, as a decimal string.
                          maxLength: 32
                          type: string
                        error:
                          maxLength: 32
                          type: string
                          description: 'With private metrics: the standard error that the noise causes, as a decimal string.'
                        lower:
                          maxLength: 32
                          type: string
                          description: 'For the result of a complete federation: the lower limit of the 95 % interval, as
                            a decimal string.'
                        upper:
                          maxLength: 32
                          type: string
                          description: The upper limit of that interval.
                        coverage:
                          maxLength: 1000
                          type: string
                          description: How many of the learners' held-out examples the metric covers. It is only set if some
                            are missing.
                      required: &id008
                      - name
                      - value
                      type: object
                    maxItems: 64
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  message:
                    maxLength: 32768
                    type: string
                    description: Problems of the evaluators, and the versions that they have missed.
                type: object
              metrics:
                description: Metrics of the newest evaluated version or, once the federation is complete, of the final one.
                  The metric that termination.targetMetric names comes first.
                items:
                  description: One metric of a model version.
                  properties:
                    name:
                      description: Name of the metric, as reported by the learners' `evaluate`.
                      maxLength: 63
                      minLength: 1
                      type: string
                    value:
                      description: Value of the metric, as a decimal string.
                      maxLength: 32
                      type: string
                    error:
                      maxLength: 32
                      type: string
                      description: 'With private metrics: the standard error that the noise causes, as a decimal string.'
                    lower:
                      maxLength: 32
                      type: string
                      description: 'For the result of a complete federation: the lower limit of the 95 % interval, as a decimal
                        string.'
                    upper:
                      maxLength: 32
                      type: string
                      description: The upper limit of that interval.
                    coverage:
                      maxLength: 1000
                      type: string
                      description: How many of the learners' held-out examples the metric covers. It is only set if some are
                        missing.
                  required: *id008
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              result:
                description: 'The result of the run: the best version if one is kept and no tensors are personal, and otherwise
                  the final one. Until there is such a version, this is the newest evaluated one.'
                properties:
                  version:
                    description: Number of the round that created it.
                    maximum: 1000000000
                    minimum: 0
                    type: integer
                  sha256:
                    maxLength: 64
                    type: string
                    description: SHA-256 digest of its global model's file, if it is the best or the final version. With `namedModels`,
                      the metrics do not describe that file.
                  untrained:
                    type: boolean
                    description: True if it has a learner's initial weights, on which no round has improved.
                  metrics:
                    description: Its metrics on the learners' held-out examples. The metric that termination.targetMetric
                      names comes first.
                    items:
                      description: One metric of a model version.
                      properties:
                        name:
                          description: Name of the metric, as reported by the learners' `evaluate`.
                          maxLength: 63
                          minLength: 1
                          type: string
                        value:
                          description: Value of the metric, as a decimal string.
                          maxLength: 32
                          type: string
                        error:
                          maxLength: 32
                          type: string
                          description: 'With private metrics: the standard error that the noise causes, as a decimal string.'
                        lower:
                          maxLength: 32
                          type: string
                          description: 'For the result of a complete federation: the lower limit of the 95 % interval, as
                            a decimal string.'
                        upper:
                          maxLength: 32
                          type: string
                          description: The upper limit of that interval.
                        coverage:
                          maxLength: 1000
                          type: string
                          description: How many of the learners' held-out examples the metric covers. It is only set if some
                            are missing.
                      required: *id008
                      type: object
                    maxItems: 64
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  evaluatorMetrics:
                    description: Its metrics as measured by evaluators, if they have evaluated this version.
                    items:
                      description: One metric of a model version.
                      properties:
                        name:
                          description: Name of the metric, as reported by the learners' `evaluate`.
                          maxLength: 63
                          minLength: 1
                          type: string
                        value:
                          description: Value of the metric, as a decimal string.
                          maxLength: 32
                          type: string
                        error:
                          maxLength: 32
                          type: string
                          description: 'With private metrics: the standard error that the noise causes, as a decimal string.'
                        lower:
                          maxLength: 32
                          type: string
                          description: 'For the result of a complete federation: the lower limit of the 95 % interval, as
                            a decimal string.'
                        upper:
                          maxLength: 32
                          type: string
                          description: The upper limit of that interval.
                        coverage:
                          maxLength: 1000
                          type: string
                          description: How many of the learners' held-out examples the metric covers. It is only set if some
                            are missing.
                      required: *id008
                      type: object
                    maxItems: 64
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  trainedOn:
                    maxLength: 1000
                    type: string
                    description: How many examples at how many sites are behind it, and which sites have no part in it.
                  namedModels:
                    items:
                      maxLength: 63
                      type: string
                    maxItems: 256
                    type: array
                    description: The models that the aggregation rule keeps beside the global one, if there are any.
                  caveats:
                    items:
                      description: Something to know before relying on the result.
                      properties:
                        kind:
                          description: Name of the caveat, such as Untrained, Choice or NamedModels.
                          maxLength: 63
                          type: string
                        text:
                          description: The caveat in words.
                          maxLength: 1000
                          type: string
                      required:
                      - kind
                      - text
                      type: object
                    maxItems: 16
                    type: array
                    description: What to know before relying on it, as the controller states it. Left out if there is nothing.
                required:
                - version
                type: object
              rows:
                description: How many rows the learners hold and use, as far as they report it. After the end, learners that
                  have no part in the result are left out.
                properties:
                  sources:
                    description: The sources with the most unused rows come first.
                    items:
                      description: The data of one learner or evaluator, or of several that divide it.
                      properties:
                        learners:
                          description: Names of the first three of these learners, and the number of the others.
                          maxLength: 300
                          type: string
                        usableRows:
                          minimum: 0
                          type: integer
                          description: Number of rows or images that could be examples. Absent if it is not known or must
                            stay at the site.
                        rowsWithoutTarget:
                          minimum: 0
                          type: integer
                          description: Number of further rows, which have no target. Absent if there are none, or if it must
                            stay at the site.
                        hasDroppedRows:
                          type: boolean
                          description: True if these learners have warned of rows that are not among the usable ones.
                        trainExamples:
                          description: Number of training examples of these learners.
                          minimum: 0
                          type: integer
                        testExamples:
                          description: Number of held-out examples of these learners.
                          minimum: 0
                          type: integer
                        partitions:
                          minimum: 0
                          type: integer
                          description: Number of partitions, if the data is divided.
                      required:
                      - learners
                      - trainExamples
                      - testExamples
                      type: object
                    maxItems: 6
                    type: array
                  omitted:
                    default: 0
                    description: Number of further sources. `metisfl status NAME --sites` shows every learner.
                    maximum: 1000000000
                    minimum: 0
                    type: integer
                required:
                - sources
                type: object
              globalModel:
                description: The newest stored version of the global model or, once the federation is complete, the final
                  model.
                properties:
                  version:
                    description: Number of the round that created it. 0 is the initial model.
                    maximum: 1000000000
                    minimum: 0
                    type: integer
                  sha256:
                    description: SHA-256 digest of its safetensors file.
                    maxLength: 64
                    type: string
                  location:
                    description: Name of its file on the controller's volume.
                    maxLength: 1024
                    type: string
                required:
                - version
                - sha256
                - location
                type: object
              privacy:
                description: How much of the budget privacy.differentialPrivacy.epsilon has been spent.
                properties:
                  epsilon:
                    description: Epsilon spent so far, as a decimal string. With unit Example or Person, the largest value
                      of any learner.
                    maxLength: 32
                    type: string
                  incomplete:
                    type: boolean
                    description: True if more may have been spent than the controller can know. The warning EarlierPrivacyUnknown
                      says why.
                  scope:
                    maxLength: 1000
                    type: string
                    description: What epsilon covers, and what it does not.
                required:
                - epsilon
                type: object
              defaultMasks:
                description: The masks that the operator has given to a study with external sites, because its spec chose
                  no protection.
                properties:
                  minContributors:
                    description: 'Minimum number of updates in a sum: 3, plus the learners in the cluster when the federation
                      was created.'
                    maximum: 1000000000
                    minimum: 0
                    type: integer
                required:
                - minContributors
                type: object
              startTime:
                format: date-time
                type: string
                description: When the first round began.
              completionTime:
                format: date-time
                type: string
                description: When the federation completed or failed.
              endpoint:
                maxLength: 259
                type: string
                description: Address of the controller's gRPC port, as host:port. If the controller is exposed, this is the
                  address that sites connect to; otherwise it is reachable only in the cluster.
            type: object
        x-kubernetes-validations:
        - rule: size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')
          message: metadata.name must be lower-case letters, digits and '-', at most 40 characters
        - rule: self.spec.learnerGroups.all(g, size(self.metadata.name) + size(g.name) < 52)
          message: metadata.name and a learner group's name must have at most 51 characters together
        - rule: 'self.spec.learnerGroups.all(g, !has(g.aggregator) || size(self.metadata.name) + size(g.name) + (has(g.aggregator.levels)
            ? 10 * size(g.aggregator.levels) : 0) <= 36)'
          message: metadata.name and the name of a learner group with an aggregator must have at most 36 characters together,
            and 10 less for each of aggregator.levels
